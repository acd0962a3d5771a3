"""A job that continues the repository of a release fails only for a danger that is really there."""

import json
import re
import shutil
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.stores.age import KEYS
from support.waiting import wait_for_next_second

RELEASES = Path(__file__).parent / "releases"
REPOSITORIES = sorted(path.parent for path in RELEASES.glob("*/*/snapshots"))

DANGERS = {
    "repository": {"changes-not-recorded"},
    "encrypted-repository": {"changes-not-recorded"},
    "histories": {"changes-not-recorded"},
    "holds": {"cluster-reset"},
    "files": {"files-dropped"},
    "dangers": {"files-dropped"},
    "copy": {"original-tampered"},
    "marks": set(),
    "mixed": set(),
}
"""What is open in each kind of repository, if its recorder has stopped, and the job includes no files."""


def choose_encryption(backup, identities):
    if not backup.encrypted:
        return "--no-encryption"
    # The oldest release has stored neither the public key nor its fingerprint.
    return "--recipient=" + [*re.findall(r"age1\w+", identities[0].read_text()), KEYS[0].public][0]


@pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")
@pytest.mark.parametrize("path", REPOSITORIES, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_the_job_continues_a_repository(path, tmp_path):
    repository, identities = dcos_etcd.Repository(shutil.copytree(path, tmp_path / "copy")), [*path.parent.glob("id*")]
    before, has_reset = repository.list(), any(path.glob("snapshots/*.lost.*"))
    newest = [backup for backup in before.backups if not backup.without_quorum][-1]
    cluster = Cluster(1, extra_args=QUICK_START)
    source = newest.path if has_reset or not (path / "changes").exists() else repository.path
    dcos_etcd.restore(source, identity=identities, accept="emptied-cluster", **cluster.members[0].restore_arguments)

    def run_job(*more):
        wait_for_next_second()
        flags = [choose_encryption(newest, identities), "--keep-daily=14", *cluster_flags(cluster.access)]
        problems = json.loads(call_main("backup", repository.path, "--json", *flags, *more).stdout)["problems"]
        return {problem["id"]: problem["message"] for problem in problems if problem["fails"]}

    with cluster:
        found = run_job("--allow-other-cluster")
        accepted = re.findall(r"--accept(?:-reset)? ([\w-]+)", " ".join(found.values()))
        repository.check(accept=list(dict.fromkeys(accepted)))

        assert set(found) == DANGERS[path.name]
        assert run_job() == {}

    held = {backup.name for backup in before.backups if backup.pinned or backup.held == "recipient-dropped"}
    assert held <= {backup.name for backup in repository.list().backups}
