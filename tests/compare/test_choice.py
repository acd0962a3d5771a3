"""`put-back` and `diff` stop if a prefix matches no key, and `put-back` if the time is open."""

import re
import shlex

import pytest

import dcos_etcd
from dcos_etcd import InvalidArgumentError, RiskError
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, cluster_flags
from support.etcd.gateway import connect
from support.waiting import wait_until

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")


@pytest.fixture
def backup(etcd_state, tmp_path):
    """Has `/app/limit`. The cluster has a bad value for it, and the key `/new/key`."""
    make_snapshot(path := tmp_path / "etcd.db", {"/app/limit": "good"})
    etcd_state.reset({"/app/limit": "bad", "/new/key": "new"})
    return path


@pytest.mark.parametrize("typo", ["--prefix=app/", "--prefix=/app/typo", "--prefix=/new/", "--exact-key=/app/"])
@pytest.mark.parametrize("mode", ["--yes", "--dry-run"])
def test_put_back_stops_at_each_unmatched_prefix(etcd_state, backup, typo, mode):
    refused = call_main("put-back", backup, "--prefix=/app/", typo, mode, *cluster_flags(etcd_state.access))

    assert (refused.returncode, refused.stdout, etcd_state.get("/app/limit")) == (1, "", "bad")
    assert re.findall(r"(\S+ \S+) matches no key.*\[prefix-unmatched\]", refused.stderr) == [typo.replace("=", " ")]
    accepted = call_main(*shlex.split(refused.stderr.rpartition("run: dcos-etcdctl ")[2]))
    assert (accepted.returncode, etcd_state.get("/app/limit")) == (0, "good" if mode == "--yes" else "bad")


def test_a_prefix_with_keys_to_delete_is_matched(etcd_state, backup):
    assert dcos_etcd.put_back(backup, prefix=["/app/", "/new/"], delete_extra=True, **etcd_state.access).deleted == 1

    with pytest.raises(RiskError, match="/new/"):
        dcos_etcd.put_back(backup, prefix="/new/", delete_extra=True, **etcd_state.access)


def test_diff_stops_at_each_prefix_without_a_key_on_either_side(etcd_state, backup):
    prefixes = ["/app/", "/app/typo", "/new/", "app/"]

    for sides in ((backup, etcd_state.endpoints), (etcd_state.endpoints, backup)):
        with pytest.raises(RiskError) as refused:
            dcos_etcd.compare(*sides, prefix=prefixes, on_difference=pytest.fail)
        assert [risk.message.split('"')[1] for risk in refused.value.risks] == ["/app/typo", "app/"]
        accepted = dcos_etcd.compare(*sides, prefix=prefixes, accept="prefix-unmatched")
        assert [one.key for one in accepted.keys] == [b"/app/limit", b"/new/key"]
    # The status 1 would mean that differences were found.
    assert call_main("diff", backup, backup, "--prefix=app/").returncode == 2
    assert call_main("diff", backup, backup, "--prefix=app/", "--accept=prefix-unmatched").returncode == 0


def test_put_back_needs_a_time_once_changes_are_recorded(etcd_state, tmp_path):
    etcd_state.reset({"/password": "first"})
    repository, choice = dcos_etcd.Repository(tmp_path / "repository"), {"prefix": "/", **etcd_state.access}
    with repository.record_in_background(max_delay=0.05, **etcd_state.access):
        wait_until(lambda: repository.list().snapshots)
    assert dcos_etcd.put_back(repository, **choice).ok
    with repository.record_in_background(max_delay=0.05, **etcd_state.access):
        rotated = connect(etcd_state).put(b"/password", b"rotated")
        last = connect(etcd_state).put(b"/password", b"mistake")
        wait_until(lambda: any(span.last_revision >= last for span in repository.list().spans))

    with pytest.raises(InvalidArgumentError, match=r"dcos-etcdctl log \S+repository") as refused:
        dcos_etcd.put_back(repository, **choice)

    assert etcd_state.get("/password") == "mistake"
    name, now = re.findall(r'at="(.+?)"', str(refused.value))
    for moment, value in (({"at": name}, "first"), ({"at": now}, "mistake"), ({"revision": rotated}, "rotated")):
        dcos_etcd.put_back(repository, **moment, **choice)
        assert etcd_state.get("/password") == value
