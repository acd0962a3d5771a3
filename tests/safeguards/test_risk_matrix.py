"""Each situation goes through all five commands that write, which must stop for exactly the risks of its row."""

import re
import shutil
from contextlib import suppress
from datetime import UTC, datetime
from typing import NamedTuple

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, delete_op
from support.waiting import wait_for_next_second

WRITERS = ("restore", "export", "recover", "put-back", "revert")
CLUSTERS = ("restore", "recover")


class Source(NamedTuple):
    path: object
    at: str | None = None
    prefix: str | None = None
    user: str | None = None
    flags: tuple[str, ...] = ()


def save(site, path, cluster=None, **options):
    """The job fails in most of these situations, but its backup is saved."""
    wait_for_next_second()
    with suppress(dcos_etcd.JobError):
        dcos_etcd.backup(path, **(cluster or site.cluster).access | options)
    wait_for_next_second()
    return path


def now():
    return datetime.now(UTC).isoformat()


def plain(site, _):
    return Source(site.backup)


def newer_file(site, directory):
    save(site, f"{directory}/repo/")
    site.put("newer")
    site.cluster.etcdctl("snapshot", "save", str(directory / "repo/etcd.db"))
    return Source(f"{directory}/repo/", "now")


def corrupt_member(site, directory):
    connect(site.cluster).raise_alarm("CORRUPT")
    save(site, directory / "corrupt.tar.zst")
    site.cluster.etcdctl("alarm", "disarm")
    site.put("later")
    return Source(directory / "corrupt.tar.zst")


def wiped(site, directory):
    gateway = connect(site.cluster)
    for number in range(60):
        gateway.put(b"/app/%d" % number, b"value")
    save(site, f"{directory}/repo/")
    save(site, f"{directory}/repo/")
    gateway.transact([delete_op(b"/", b"0")])
    save(site, f"{directory}/repo/")
    return Source(f"{directory}/repo/", now())


def shared_repository(site, directory):
    with Cluster(1, extra_args=QUICK_START) as other:
        connect(other).put(b"key", b"other")
        for cluster in (site.cluster, other, site.cluster):
            save(site, f"{directory}/repo/", cluster, allow_other_cluster=True)
    return Source(f"{directory}/repo/", now())


def lost_wal(site, directory):
    site.cluster.stop()
    shutil.copytree(site.members[0].data_dir, directory / "copy", ignore=shutil.ignore_patterns("wal"))
    site.cluster.start()
    return Source(directory / "copy", flags=("--skip-hash-check",))


def other_cluster(site, directory):
    with Cluster(1, extra_args=QUICK_START) as other:
        connect(other).put(b"key", b"other")
        return Source(save(site, directory / "other.tar.zst", other))


def one_prefix(site, _):
    return Source(site.backup, prefix="key")


def mistyped_prefix(site, _):
    return Source(site.backup, prefix="kye")


def enable_auth(site):
    for words in ("user add root:secret", "user grant-role root root", "user add app:secret", "auth enable"):
        site.cluster.etcdctl(*words.split())


def change_users(site, directory, words):
    enable_auth(site)
    save(site, directory / "auth.tar.zst", user=("root", "secret"))
    site.cluster.etcdctl("--user=root:secret", *words.split())
    # A restart writes the change to the database.
    site.cluster.user = ("root", "secret")
    site.cluster.restart()
    return Source(directory / "auth.tar.zst", user="root:secret")


def deleted_user(site, directory):
    return change_users(site, directory, "user delete app")


def added_user(site, directory):
    return change_users(site, directory, "user add new:secret")


def later_auth(site, _):
    enable_auth(site)
    site.cluster.user = ("root", "secret")
    site.cluster.restart()
    return Source(site.backup, user="root:secret")


def moved_lock(site, directory):
    gateway = connect(site.cluster)
    gateway.put(b"key", b"host-1", gateway.grant_lease(600))
    save(site, directory / "lock.tar.zst")
    gateway.put(b"key", b"host-2", gateway.grant_lease(600))
    site.cluster.restart()
    return Source(directory / "lock.tar.zst")


MATRIX = {
    plain: {},
    added_user: {},
    newer_file: {"other-data": WRITERS},
    corrupt_member: {"data-doubtful": WRITERS},
    wiped: {"emptied-cluster": WRITERS},
    shared_repository: {"second-cluster": WRITERS},
    lost_wal: {"wal-unread": WRITERS},
    # `revert` fails by itself, because it finds nothing to undo.
    mistyped_prefix: {"prefix-unmatched": (*CLUSTERS, "export", "put-back"), "keys-dropped": CLUSTERS},
    one_prefix: {"keys-dropped": CLUSTERS},
    other_cluster: {"other-cluster": CLUSTERS},
    deleted_user: {"auth-changed": CLUSTERS},
    later_auth: {"auth-off": CLUSTERS},
    moved_lock: {"lock-moved": (*CLUSTERS, "put-back")},
}


def list_commands(site, source, directory):
    """Returns the shortest command lines. `restore` is the last, because it needs a stopped member."""
    [member], path = site.members, source.path
    at, prefix = ["--at", source.at] if source.at else [], ["--prefix", source.prefix] if source.prefix else []
    user = ["--user", source.user] if source.user else []
    keys = ["--prefix", source.prefix or "key", *cluster_flags(site.cluster.access | {"user": None}), *user, "--yes"]
    data = [*at, *prefix, *source.flags]
    place = ["--data-dir", member.data_dir, "--name", member.name, f"--initial-cluster={member.name}={member.peer_url}"]
    return {
        "export": [path, directory / "exported.db", *data],
        "put-back": [path, *at, *keys],
        "revert": [path, *(["--to", source.at] if source.at else []), *keys, "--allow-other-cluster"],
        "recover": [path, "--containers=a", *user, *data, "--yes"],
        "restore": [path, "--replace", *place, *data],
    }


def run(command, arguments):
    done = call_main(command, *arguments)
    return done, set(re.findall(r"(?m)^dcos-etcdctl: risk: .* \[([a-z-]+)\]$", done.stderr))


@pytest.mark.parametrize("situation", MATRIX, ids=lambda situation: situation.__name__)
def test_the_same_facts_give_the_same_risks(single, tmp_path, situation):
    source, found = situation(single, tmp_path), {}
    expected = {name: {code for code, names in MATRIX[situation].items() if name in names} for name in WRITERS}

    for command, arguments in list_commands(single, source, tmp_path).items():
        if command == "restore":
            single.cluster.stop()
        if expected[command]:
            with single.unchanged():
                done, found[command] = run(command, arguments)
            assert (done.returncode, (tmp_path / "exported.db").exists()) == (1, False), done.stderr
        accepted = [f"--accept={code}" for code in expected[command]]
        done, others = run(command, [*arguments, *accepted, "--dry-run"])
        found[command] = found.get(command, set()) | others
        # A plan of `revert` can have a conflict, or nothing to undo.
        assert done.returncode == 0 or command == "revert", done.stderr

    assert found == expected


def test_no_risk_stops_a_recovery_after_its_plan_was_accepted(single, tmp_path):
    plan = single.plan(path=corrupt_member(single, tmp_path).path, prefix="key")

    assert [risk.code for risk in plan.risks] == ["keys-dropped", "data-doubtful"]
    assert plan.apply(accept="keys-dropped,data-doubtful").ok
    assert single.read() == ["live"]


def test_a_reader_warns_of_the_backup_of_a_corrupt_member(single, tmp_path):
    done = call_main("get", corrupt_member(single, tmp_path).path, "key")

    assert (done.returncode, "its data may be wrong" in done.stderr) == (0, True), done.stderr


@pytest.mark.parametrize("command", ["verify", "drill"])
def test_the_backup_of_a_corrupt_member_passes_no_test(single, tmp_path, command):
    done = call_main(command, corrupt_member(single, tmp_path).path, *["--members=1"] * (command == "drill"))

    assert (done.returncode, "CORRUPT" in done.stdout + done.stderr) == (1, True)
