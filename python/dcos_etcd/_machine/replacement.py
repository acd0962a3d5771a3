"""What a machine remembers of the last replacement of a member.

| state | meaning |
|---|---|
| `noted` | the member on `host` is replaced. A repeated command finds it here, after the cluster has removed it |
| `begun` | the etcd of this machine may have been stopped, and the cluster may have removed it |
| `staging` | the cluster lists the learner `member_id`, whose WAL is being written to the side directory |
| `staged` | the WAL is complete, and may be in place |
| `placed` | the WAL is in place, and etcd may have been started |
| `done` | the member has a vote, and the hash of the others |
"""

import json
from pathlib import Path
from typing import Literal

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd._machine.hosting import locate
from dcos_etcd._machine.journal import STATE_DIR
from dcos_etcd.models._convert import build_model

PATH = STATE_DIR / "replacement.json"


@model
class Replacement:
    """The journal of a replacement.

    Attributes:
        name: The name of the new member.
        dependents: The services that have stopped with etcd.
        side_name: The directory in the data directory that has the new WAL, and then the replaced data.
        inode: The inode of the new `member`.
        kept: The directory with the data from before the first attempt.
        has_failed_proof: True on a member that stays, if the new one got other keys and was removed again.
    """

    name: str
    host: str
    cluster_id: str
    state: Literal["noted", "begun", "staging", "staged", "placed", "done"]
    dependents: tuple[str, ...] = ()
    member_id: str | None = None
    side_name: str = ""
    inode: int | None = None
    kept: Path | None = None
    has_failed_proof: bool = False

    @property
    def is_finished(self) -> bool:
        return self.state in ("noted", "done")


def read_replacement() -> Replacement | None:
    """Return the journal. A corrupt one counts as none, because a replacement can always begin again."""
    try:
        return build_model(Replacement, json.loads(_core.read_small_file(str(locate(PATH)))[0]))
    except FileNotFoundError, ValueError, TypeError, AttributeError:
        return None


def write_replacement(journal: Replacement) -> None:
    _core.replace_file(str(locate(PATH)), json.dumps(to_json_value(journal)).encode(), mode=0o600, owner=None)
