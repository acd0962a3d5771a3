"""The safeguards of `restore` refuse no ordinary restore."""

import shutil

import pytest

from safeguards.restores import BILLION, Scene
from support.command_line import call_main
from support.etcd.gateway import connect
from support.waiting import wait_for_next_second


@pytest.fixture
def scene(etcd_cluster, tmp_path):
    return Scene(etcd_cluster, tmp_path)


def corrupt_database(member):
    member.db.write_bytes(b"corrupt" * 1000)


def move_aside(member):
    member.data_dir.rename(f"{member.data_dir}.bak")


def empty_disk(member):
    shutil.rmtree(member.data_dir)


def start_empty(member):
    empty_disk(member)
    member.start()
    member.stop()


@pytest.mark.damages
@pytest.mark.parametrize("accident", [repr, corrupt_database, move_aside, empty_disk, start_empty])
def test_after_an_accident(scene, accident):
    scene.hold("/service/leader", "host-1")
    scene.save()
    scene.put("/app/owner", "bob")
    scene.cluster.stop()
    accident(scene.members[0])

    scene.restore_all()

    assert scene.read_owner() == "alice"


@pytest.mark.parametrize(
    "flags",
    ["--discard-old", "--compact", f"--initial-cluster-token=etcd-1 --bump-revision={BILLION} --mark-compacted"],
)
def test_with_documented_flags(scene, flags):
    scene.save()
    scene.put("/app/owner", "bob")

    scene.restore_all(*flags.split())

    assert scene.read_owner() == "alice"
    assert connect(scene.cluster).read_revision() > BILLION


def test_again_before_the_start_even_from_an_older_backup(scene, tmp_path):
    scene.save()
    scene.put("/app/owner", "bob")
    newer = scene.save(tmp_path / "newer.db")

    for path in (newer, newer, scene.file):
        scene.restore_all(path=path)

    assert scene.read_owner() == "alice"


def test_again_after_a_start_without_writes(scene):
    scene.save()

    for _ in range(2):
        scene.restore_all()
        assert scene.read_owner() == "alice"


def test_a_repository_after_an_earlier_restore(scene):
    for owner in ("alice", "bob"):
        seen = scene.put("/app/owner", owner)
        wait_for_next_second()
        scene.save(f"{scene.repository}/")
        scene.restore_all(path=scene.repository)
        assert scene.read_owner() == owner
        assert connect(scene.cluster).read_revision() >= seen + BILLION


@pytest.mark.parametrize(
    ("key", "old", "new"),
    [
        ("/service/leader", "host-1", None),
        ("/services/web/1", "10.0.0.1:80", "10.0.0.1:80"),
        ("/services/web/{lease}", "10.0.0.1:80", "10.0.0.1:80"),
        ("/registry/masterleases/10.0.0.1", "generation 1", "generation 2"),
        ("/tenant/events/shop/web.1", "k8s:enc:aescbc:v1:key1:one", "k8s:enc:aescbc:v1:key1:two"),
        ("/calico/felix/v2/no-region/host/m1/status", '{"uptime": 10}', '{"uptime": 40}'),
    ],
)
def test_with_a_leased_key_that_no_other_client_holds(scene, key, old, new):
    lease = scene.hold(key, old)
    scene.save()
    scene.release(lease)
    if new:
        scene.hold(key, new)

    scene.restore_all()

    assert scene.read_owner() == "alice"


def test_over_a_member_that_is_behind_the_backup(scene, tmp_path):
    [member], lease = scene.members, scene.hold("/service/leader", "host-1")
    scene.cluster.stop()
    shutil.copytree(member.data_dir, tmp_path / "behind")
    scene.cluster.start()
    scene.release(lease)
    scene.hold("/service/leader", "host-2")
    scene.save()
    scene.cluster.stop()
    empty_disk(member)
    shutil.move(tmp_path / "behind", member.data_dir)

    scene.restore_all()

    assert (scene.read_owner(), scene.cluster.get("/service/leader")) == ("alice", "host-2")


def test_three_members_of_which_one_is_late(etcd_cluster, tmp_path):
    scene = Scene(etcd_cluster, tmp_path, 3)
    backup, (*early, late) = scene.save(f"{scene.repository}/"), scene.members
    scene.cluster.stop()
    for member in early:
        assert scene.restore(path=backup, member=member).returncode == 0
        member.start(wait=False)
    early[0].wait()
    connect(scene.cluster, early[0].client_url).put(b"/app/owner", b"bob")
    wait_for_next_second()
    assert call_main("backup", f"{scene.repository}/", "--endpoints", early[0].client_url).returncode == 0

    done = scene.restore(path=backup, member=late)

    assert done.returncode == 0, done.stderr
    late.start()
    assert connect(scene.cluster, late.client_url).read_keys()[b"/app/owner"].value == b"bob"


@pytest.mark.parametrize("peers", ["m1=http://127.0.0.1:1380", "m1=http://127.0.0.2:1380,m2=http://127.0.0.3:1380"])
def test_with_fewer_members_or_new_addresses(etcd_cluster, tmp_path, peers):
    scene = Scene(etcd_cluster, tmp_path, 2)
    scene.save()
    scene.cluster.stop()
    member = ["--data-dir", scene.members[0].data_dir, "--replace", "--name=m1", f"--initial-cluster={peers}"]

    assert call_main("restore", scene.file, *member).returncode == 0
