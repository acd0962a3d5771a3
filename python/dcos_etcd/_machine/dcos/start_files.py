"""The files `initial-nodes` and `initial-state` of a DC/OS master. Other set-ups have none, and nothing is done.

Without data, the state `new` starts an empty cluster, and `existing` can't. So the state is `existing` whenever the
master may be without data; `dcos_etcd.dcos._restore` has the details.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dcos_etcd._machine.dcos.local_master import INITIAL_NODES, INITIAL_STATE
from dcos_etcd._machine.dcos.start_file import SavedFile
from dcos_etcd._machine.journal import StartFile

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dcos_etcd.models import MemberSetup


def read(setup: MemberSetup) -> tuple[StartFile, ...]:
    if setup.kind != "dcos":
        return ()
    files = (SavedFile.read(setup.data_dir.with_name(name)) for name in (INITIAL_NODES, INITIAL_STATE))
    return tuple(
        StartFile(
            path=file.path,
            content=None if file.content is None else file.content.decode("latin-1"),
            mode=file.mode,
            owner=file.owner,
        )
        for file in files
    )


def forbid_new_cluster(setup: MemberSetup) -> None:
    if setup.data_dir.parent.is_dir():
        _write(setup, INITIAL_STATE, "existing")


def describe_cluster(setup: MemberSetup, initial_cluster: str) -> None:
    """Write the files as a restore leaves them."""
    _write(setup, INITIAL_NODES, initial_cluster)
    _write(setup, INITIAL_STATE, "new")


def put_back(files: Iterable[StartFile]) -> None:
    for file in files:
        content = None if file.content is None else file.content.encode("latin-1")
        saved = SavedFile(file.path, content, file.mode, file.owner)
        if SavedFile.read(file.path) != saved:
            saved.restore()


def _write(setup: MemberSetup, name: str, content: str) -> None:
    if setup.kind == "dcos":
        SavedFile(setup.data_dir.with_name(name), content.encode(), owner=setup.owner).restore()
