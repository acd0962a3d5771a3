"""Tests that `put-back` does no harm on Kubernetes, with a real etcd that has the values of a real cluster."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import PutBackRefusedError, PutBackStoppedError, aio
from dcos_etcd.testing import Cluster, ClusterFactory, make_snapshot
from support.etcd.diagnosing import LONG_TIMEOUTS
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.faults.faulty_servers import InterceptingProxy
from support.kubernetes.put_back_scene import Scene, read_values, refused, warnings_of
from support.kubernetes.stored_cluster import StoredCluster
from support.stores.age import KEYS
from support.waiting import count_requests

NAMESPACE = "/registry/namespaces/shop"
SETTINGS = "/registry/configmaps/shop/settings"
DEPLOYMENT = "/registry/deployments/shop/web"
SERVICE = "/registry/services/specs/shop/web"
CACHE = "/registry/shop.example/caches/shop/sessions"
DEFINITION = "/registry/apiextensions.k8s.io/customresourcedefinitions/caches.shop.example"
CLAIM, VOLUME = "/registry/persistentvolumeclaims/shop/uploads", "/registry/persistentvolumes/shop-uploads"
NODE = "/registry/minions/worker-1"
PORTS = "/registry/ranges/servicenodeports"
DELETING = {"deletionTimestamp": "2026-01-02T03:04:05Z"}


@pytest.fixture
def etcd_state_snapshot(stored: StoredCluster) -> dict[str, bytes]:
    return read_values(stored)


@pytest.fixture
def scene(etcd_state: Cluster, stored: StoredCluster, tmp_path: Path) -> Scene:
    return Scene(etcd_state, stored, tmp_path)


def test_an_ordinary_object_comes_back_without_a_warning(scene: Scene) -> None:
    scene.delete(DEPLOYMENT, SETTINGS, CACHE)

    done = scene.run(scene.stored.backup, *(f"--prefix={key}" for key in (DEPLOYMENT, SETTINGS, CACHE)), "--yes")

    assert (done.returncode, done.stderr) == (0, "")
    assert all(scene.read(key) == scene.values[key] for key in (DEPLOYMENT, SETTINGS, CACHE))


def test_every_way_of_calling_refuses_until_it_is_accepted(scene: Scene) -> None:
    scene.delete(NAMESPACE, SETTINGS, "/registry/clusterroles/view")
    backup, before = scene.stored.backup, connect(scene.etcd).read_revision()
    options = {"prefix": [SETTINGS, "/registry/clusterroles/"], **scene.etcd.access}
    refusal = f"{SETTINGS}: its namespace shop does not exist in the cluster; put it back too, with"
    message, printed = f'{refusal} prefix="{NAMESPACE}"', f"{refusal} --prefix {NAMESPACE}"
    plan = dcos_etcd.plan_put_back(backup, **options)

    for call in (
        plan.apply,
        lambda: asyncio.run(aio.apply(plan)),
        lambda: dcos_etcd.put_back(backup, **options),
        lambda: asyncio.run(aio.put_back(backup, **options)),
    ):
        with pytest.raises(PutBackRefusedError, match=f"nothing was written: refused {message}") as caught:
            call()
        assert caught.value.refusals == plan.refusals
    assert refusal in plan._repr_html_()
    for flag in ("--dry-run", "--yes", "--yes --quiet"):
        done = scene.run(backup, f"--prefix={SETTINGS}", *flag.split())
        assert (done.returncode, done.stderr.splitlines()[0]) == (1, f"dcos-etcdctl: error: refused {printed}")
        assert "--accept no-namespace" in done.stderr
        assert flag != "--dry-run" or SETTINGS in done.stdout
    done = scene.run(backup, f"--prefix={SETTINGS}", "--yes", "-w", "json")
    assert done.returncode == 1
    assert json.loads(done.stdout.splitlines()[-1])["plan"]["refusals"] == [
        {"code": "no-namespace", "message": printed, "keys": [SETTINGS], "count": 1}
    ]
    assert connect(scene.etcd).read_revision() == before

    assert dcos_etcd.plan_put_back(backup, force=True, accept="no-owner", **options).refusals == plan.refusals
    accepted = "the risk no-namespace is accepted"
    plan = asyncio.run(aio.plan_put_back(backup, accept="no-namespace", **options))
    assert warnings_of(plan) == f"{accepted}: {message}"
    done = scene.run(backup, f"--prefix={SETTINGS}", "--yes", "--accept=no-namespace")
    assert (done.returncode, done.stderr) == (0, f"dcos-etcdctl: warning: {accepted}: {printed}\n")
    assert scene.read(SETTINGS) == scene.values[SETTINGS]


def test_a_namespace_that_is_being_deleted_does_not_count(scene: Scene) -> None:
    scene.delete(SETTINGS)
    scene.put(NAMESPACE, scene.edit("Namespace", "shop", None, metadata=DELETING))

    [refusal] = scene.plan(SETTINGS).refusals

    assert "its namespace shop is being deleted in the cluster; wait until it is gone" in refusal.message
    assert "it is being deleted in the cluster" in warnings_of(scene.plan(SETTINGS, NAMESPACE))


def test_a_whole_namespace_is_written_before_its_objects(scene: Scene) -> None:
    keys = [key for key in scene.values if "/shop/" in key]
    scene.delete(NAMESPACE, *keys)

    [refusal] = (one for one in scene.plan(*keys).refusals if one.code == "no-namespace")
    plan = scene.plan(NAMESPACE, *keys, encryption_config=scene.stored.encryption_config)

    assert (refusal.count, refusal.message.count("/shop/")) == (len(keys) - plan.counts.leased, 5)
    assert plan.counts.leased == sum("/events/" in key for key in keys) > 0
    assert "stop kube-controller-manager" in warnings_of(plan)
    order = [change.key.decode().split("/")[2] for change in plan]
    assert (order[0], order[-1]) == ("namespaces", "pods")
    assert order.index("statefulsets") < order.index("controllerrevisions")
    assert plan.apply().created == len(keys) + 1 - plan.counts.leased


def test_a_value_that_is_being_deleted_names_the_revision_before(scene: Scene) -> None:
    key, repository = "/registry/namespaces/shop-test", scene.stored.repository
    with dcos_etcd.open(repository, revision="latest", keep_history=True) as snapshot:
        first, *_, last = (one.mod_revision for one in snapshot.history(key) if b"Terminating" in one.value)
    scene.delete(key)

    done = scene.run(repository, f"--prefix={key}", f"--revision={last}", "--yes")

    assert (done.returncode, scene.read(key)) == (1, None)
    assert f"the last revision before the deletion began: --revision {first - 1}\n" in done.stderr
    assert scene.run(repository, f"--prefix={key}", f"--revision={first - 1}", "--yes").returncode == 0
    assert scene.read(key) == scene.values[key]


def test_a_deletion_that_began_before_the_snapshot_needs_an_older_backup(scene: Scene) -> None:
    [refusal] = scene.plan(CACHE, old={CACHE: scene.edit("Cache", "sessions", metadata=DELETING)}).refusals

    assert refusal.code == "being-deleted"
    assert refusal.message.endswith("use an older backup, or an earlier `at` for a repository")


def test_a_plan_is_reviewed_again_when_it_is_applied(scene: Scene) -> None:
    scene.delete(SETTINGS)
    plan = scene.plan(SETTINGS)
    scene.delete(NAMESPACE)

    with pytest.raises(PutBackRefusedError, match="namespace shop does not exist"):
        plan.apply()

    assert (plan.refusals, scene.read(SETTINGS)) == ((), None)


@pytest.mark.parametrize(
    ("key", "parent", "other_risk"),
    [
        (SETTINGS, NAMESPACE, ()),
        (SETTINGS, NAMESPACE, "no-definition"),
        (SETTINGS, NAMESPACE, "being-deleted"),
        (CACHE, DEFINITION, ()),
        (CACHE, DEFINITION, "no-namespace"),
    ],
)
def test_a_parent_that_goes_away_after_the_review_stops_the_writes(scene: Scene, key, parent, other_risk) -> None:
    scene.delete(key)

    def delete_parent(number: int) -> None:
        if number == 2:  # the first request belongs to the review
            scene.delete(parent)

    with (
        InterceptingProxy(scene.etcd.endpoints[0], parent.encode(), delete_parent) as proxy,
        pytest.raises(PutBackStoppedError, match=f"0 of 1 changes confirmed: .*{parent} is missing"),
    ):
        dcos_etcd.put_back(scene.stored.backup, proxy.url, prefix=key, accept=other_risk, **LONG_TIMEOUTS)

    assert scene.read(key) is None


def test_a_custom_resource_needs_its_definition_and_its_version(scene: Scene) -> None:
    cbor = CACHE.replace("/shop/", "/shop-test/")
    scene.delete(CACHE, cbor, DEFINITION)
    assert refused(scene.plan(CACHE, cbor)) == {"no-definition": [cbor, CACHE]}
    assert not scene.plan(CACHE, cbor, DEFINITION).refusals

    newer = {"spec": {"versions": [{"name": "v2"}]}, "status": {"storedVersions": ["v2"]}}
    scene.put(DEFINITION, scene.edit("CustomResourceDefinition", "caches.shop.example", None, **newer))
    assert refused(scene.plan(CACHE)) == {"unknown-version": [CACHE]}
    assert refused(scene.plan(DEFINITION)) == {"unknown-version": [DEFINITION]}


def test_an_object_whose_owner_is_gone(scene: Scene) -> None:
    key = "/registry/configmaps/shop/sessions-config"
    scene.delete(key)
    assert warnings_of(scene.plan(key)) == ""

    scene.put(CACHE, scene.edit("Cache", "sessions", metadata={"uid": "new"}))
    assert "the garbage collector will delete it again" in warnings_of(scene.plan(key))
    assert "with its old UID it loses the objects that it owns now" in warnings_of(scene.plan(CACHE))

    scene.put(key, scene.edit("ConfigMap", "sessions-config", metadata={"ownerReferences": []}))
    assert refused(scene.plan(key)) == {"no-owner": [key]}
    assert not scene.plan(key, CACHE).refusals


def edit_volume(scene: Scene, **spec: object) -> bytes:
    return scene.edit("PersistentVolume", "shop-uploads", None, spec=spec)


def test_no_volume_is_deleted(scene: Scene) -> None:
    scene.put(CLAIM, scene.edit("PersistentVolumeClaim", "uploads", metadata={"uid": "new"}))
    assert refused(scene.plan(CLAIM)) == {"volume-deleted": [CLAIM]}

    scene.delete(CLAIM, VOLUME)
    recycled, retained = (edit_volume(scene, persistentVolumeReclaimPolicy=one) for one in ("Recycle", "Retain"))
    assert refused(scene.plan(VOLUME)) == {"volume-deleted": [VOLUME]}
    assert refused(scene.plan(VOLUME, old={VOLUME: recycled})) == {"volume-deleted": [VOLUME]}
    assert not scene.plan(VOLUME, old={VOLUME: retained}).refusals
    assert not scene.plan(VOLUME, CLAIM).refusals


def test_a_retained_volume_does_not_get_the_policy_delete_back(scene: Scene) -> None:
    scene.put(VOLUME, retained := edit_volume(scene, persistentVolumeReclaimPolicy="Retain"))
    scene.delete(SETTINGS)
    command = (scene.stored.backup, "--prefix=/registry/persistentvolumes/", f"--prefix={SETTINGS}", "--yes")

    done = scene.run(*command)

    assert (done.returncode, scene.read(VOLUME)) == (1, retained)
    assert f"refused {VOLUME}: its policy must stay, because the old one could delete its disk; " in done.stderr
    assert "with --missing" in done.stderr
    assert " --object persistentvolumes/shop-uploads\n" in done.stderr
    assert scene.run(*command, "--missing").returncode == 0
    assert (scene.read(VOLUME), scene.read(SETTINGS)) == (retained, scene.values[SETTINGS])
    assert scene.run(*command, "--accept=live-field").returncode == 0
    assert scene.read(VOLUME) == scene.values[VOLUME]


def test_a_volume_gets_other_fields_and_the_policy_retain_back(scene: Scene) -> None:
    old = edit_volume(scene, persistentVolumeReclaimPolicy="Retain", mountOptions=["ro"])

    assert warnings_of(scene.plan(VOLUME, old={VOLUME: old})) == ""


def test_a_disk_does_not_shrink(scene: Scene) -> None:
    def resize(size: str) -> dict[str, bytes]:
        capacity = {"capacity": {"storage": size}}
        claim = scene.edit("PersistentVolumeClaim", "uploads", status=capacity)
        return {CLAIM: claim, VOLUME: edit_volume(scene, **capacity)}

    for key, value in resize("2Gi").items():
        scene.put(key, value)

    for size in ("1Gi", "2G", "2047Mi", "2e9", "2147483647", "unknown"):
        assert refused(scene.plan(CLAIM, VOLUME, old=resize(size))) == {"live-field": [CLAIM, VOLUME]}, size
    for size in ("2048Mi", "2147483648", "2147483648000m", "3G", "0.5Ti"):
        assert warnings_of(scene.plan(CLAIM, VOLUME, old=resize(size))) == "", size


def test_a_volume_stays_with_its_present_claim(scene: Scene) -> None:
    other = CLAIM.replace("uploads", "other")
    scene.put(other, scene.edit("PersistentVolumeClaim", "uploads", metadata={"name": "other", "uid": "new"}))
    scene.put(VOLUME, edit_volume(scene, claimRef={"namespace": "shop", "name": "other", "uid": "new"}))

    for old in (None, {VOLUME: edit_volume(scene, claimRef=None)}):
        [refusal] = scene.plan(VOLUME, old=old).refusals
        assert "its binding must stay" in refusal.message
    scene.delete(other)
    assert warnings_of(scene.plan(VOLUME)) == ""


def test_a_node_keeps_its_network_and_its_machine(scene: Scene) -> None:
    def node(uid: str = "1", labels: dict[str, str] | None = None, **spec: object) -> bytes:
        metadata = {"name": "worker-1", "uid": uid, "labels": {zone: "a"} if labels is None else labels}
        spec = {"podCIDR": "10.0.1.0/24", "providerID": "cloud://1"} | spec
        return json.dumps({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec}).encode()

    def list_kept(live: bytes) -> list[str]:
        scene.put(NODE, live)
        refusals = scene.plan(NODE, old={NODE: node()}).refusals
        return [name for refusal in refusals for name in re.findall(r"its ([\w ]+) must stay", refusal.message)]

    zone = "topology.kubernetes.io/zone"
    assert list_kept(node(podCIDR="10.0.2.0/24", podCIDRs=["10.0.2.0/24"])) == ["podCIDR"]
    assert list_kept(node("2", {zone: "b"})) == ["machine labels"]
    assert list_kept(node("2", {}, providerID="cloud://2")) == ["providerID", "machine labels"]
    assert list_kept(node("2", {"team": "shop"})) == []
    assert list_kept(node("1", {zone: "b"}, unschedulable=True)) == []


def test_an_encrypted_volume_is_overwritten_only_after_its_check(scene: Scene) -> None:
    other = "/registry/persistentvolumes/shop-db"
    config = scene.config(("persistentvolumes", [scene.provider("secrets"), {"identity": {}}]))
    old = {key: scene.encrypt(scene.values[key]) for key in (VOLUME, other)}
    scene.put(other, old[other])
    scene.put(VOLUME, scene.encrypt(edit_volume(scene, persistentVolumeReclaimPolicy="Retain")))

    assert refused(scene.plan(VOLUME, old=old)) == {"unchecked": [VOLUME]}
    assert refused(scene.plan(VOLUME, old=old, encryption_config=config)) == {"live-field": [VOLUME]}
    scene.delete(VOLUME)
    assert not scene.plan(VOLUME, old=old).refusals


def test_node_ports_are_warnings_and_an_old_port_table_is_refused(scene: Scene) -> None:
    port = scene.stored.find("Service", "web", "shop")["spec"]["ports"][0]["nodePort"]
    scene.put(SERVICE, scene.edit("Service", "web", spec={"selector": {}}))
    assert warnings_of(scene.plan(SERVICE)) == ""

    scene.delete(SERVICE)
    scene.put(PORTS, b"k8s\0newer")
    assert f"{SERVICE}: its NodePort {port} is not reserved" in warnings_of(scene.plan(SERVICE))
    assert warnings_of(scene.plan(SERVICE, PORTS)) == ""

    scene.put(f"{SERVICE}-2", scene.edit("Service", "web", metadata={"name": "web-2"}))
    assert f"its NodePort {port} now belongs to {SERVICE}-2" in warnings_of(scene.plan(SERVICE))
    assert refused(scene.plan(PORTS)) == {"allocation-table": [PORTS]}
    assert not scene.plan(PORTS, SERVICE, delete_extra=True).refusals


def test_leases_and_addresses_of_api_servers(scene: Scene) -> None:
    lease, address = "/registry/leases/shop/shop-operator", "/registry/masterleases/192.0.2.1"
    scene.put(lease, scene.edit("Lease", "shop-operator", spec={"leaseTransitions": 1}))
    assert "the Lease looks expired" in warnings_of(scene.plan(lease))

    scene.put(lease, scene.edit("Lease", "shop-operator", spec={"holderIdentity": "operator-1"}))
    plan = scene.plan(lease, address, old={address: scene.values["/registry/services/endpoints/shop/payments"]})
    assert refused(plan) == {"lease-holder": [lease], "server-address": [address]}


def test_delete_extra_leaves_no_objects_without_their_namespace(scene: Scene, tmp_path: Path) -> None:
    newer, definition = "/registry/namespaces/new", DEFINITION.replace("caches", "news")
    scene.put(newer, scene.values[NAMESPACE])
    scene.put(definition, scene.values[DEFINITION])
    scene.put("/registry/configmaps/new/settings", scene.values[SETTINGS])

    assert refused(scene.plan(newer, definition, delete_extra=True)) == {"objects-left": [definition, newer]}
    assert "skips finalizers" in warnings_of(scene.plan("/registry/", delete_extra=True))

    scene.put(table := "/registry/ranges/secondaryserviceips", scene.values[PORTS])
    assert refused(scene.plan("/registry/", delete_extra=True)) == {"allocation-table": [table]}

    make_snapshot(tmp_path / "other.db", {"/app/a": "1"})
    plan = dcos_etcd.plan_put_back(tmp_path / "other.db", prefix="", delete_extra=True, **scene.etcd.access)
    assert "the snapshot has no data of Kubernetes" in plan.refusals[0].message


def test_a_damaged_value_is_refused_and_its_name_is_escaped(scene: Scene) -> None:
    key = "/registry/configmaps/shop/\x1b[2J"

    [refusal] = scene.plan(key, old={key: scene.values[SETTINGS][:-20]}).refusals

    assert refusal.code == "damaged"
    assert refusal.message.startswith("/registry/configmaps/shop/\\x1b[2J: ")


def test_the_advised_command_gets_the_identity(scene: Scene, tmp_path: Path) -> None:
    identity, backup = KEYS[0].write(tmp_path / "my key"), tmp_path / "old.tar.zst.age"
    dcos_etcd.backup(backup, recipients=KEYS[0].public, **scene.etcd.access)
    scene.put(SETTINGS, scene.edit("ConfigMap", "settings", metadata={"uid": "newer"}))

    done = scene.run(backup, "--prefix", SETTINGS, "--identity", identity, "--dry-run")

    command = shlex.split(done.stderr.partition("use: dcos-etcdctl ")[2].splitlines()[0])
    assert command == ["revert", str(backup), "--identity", str(identity), "--object", "configmaps/shop/settings"]


def test_many_objects_need_few_requests(scene: Scene) -> None:
    old = {f"{SETTINGS}-{number:04}": scene.values[SETTINGS] for number in range(300)}
    scene.plan(SETTINGS, old=old).apply()
    changed = dict.fromkeys(old, scene.edit("ConfigMap", "settings", metadata={"uid": "older"}))
    before = count_requests(scene.etcd.members[0], "Range")

    plan = scene.plan(SETTINGS, old=changed)

    assert "and 295 more: it was created again" in warnings_of(plan)
    assert count_requests(scene.etcd.members[0], "Range") - before < 20


def test_a_user_who_may_not_read_the_namespaces_is_refused(etcd_cluster: ClusterFactory, stored: StoredCluster) -> None:
    etcd = etcd_cluster(1, extra_args=[*QUICK_START, "--bcrypt-cost=4"])
    etcd.restore(stored.backup)
    with etcd:
        for command in (
            f"del {SETTINGS}",
            "user add root:root",
            "user add shop:shop",
            "role add shop",
            "role grant-permission shop --prefix readwrite /registry/configmaps/",
            "user grant-role shop shop",
            "auth enable",
        ):
            etcd.etcdctl(*command.split())
        options = {**etcd.access, "user": ("shop", "shop"), "prefix": SETTINGS}

        assert refused(dcos_etcd.plan_put_back(stored.backup, **options)) == {"unchecked": [SETTINGS]}
        assert dcos_etcd.put_back(stored.backup, accept="unchecked", **options).created == 1


def test_similar_data_of_other_programs_gets_no_checks_and_no_requests(scene: Scene, tmp_path: Path) -> None:
    metadata = {"name": "web", "namespace": "gone", "uid": "1", **DELETING}
    policy = json.dumps({"apiVersion": "projectcalico.org/v3", "kind": "NetworkPolicy", "metadata": metadata})
    similar = {
        "/calico/resources/v3/projectcalico.org/networkpolicies/gone/web": policy,
        "/team/namespaces/a": '{"owner": "me"}',
        "/team/pods/gone/web": json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": metadata}),
        "/team/masterleases/a": "1",
        "/registry/deployments/gone/web": "alice",
        "/registry/pods/gone/web": json.dumps({"metadata": metadata}),
    }

    def count_reads(keys: dict[str, str]) -> int:
        path = tmp_path / f"{len(keys)}.db"
        make_snapshot(path, keys)
        scene.delete("/calico/", "/team/", "/registry/")
        before = count_requests(scene.etcd.members[0], "Range")
        plan = dcos_etcd.plan_put_back(path, prefix="", **scene.etcd.access)
        assert (plan.refusals, plan.warnings, plan.apply().created) == ((), (), len(keys))
        assert [change.key.decode() for change in plan] == sorted(keys)
        return count_requests(scene.etcd.members[0], "Range") - before

    assert count_reads(similar) == count_reads({"/team": "1"})


def test_a_root_with_a_dot_is_checked_like_any_other(scene: Scene) -> None:
    root = "/clusters/prod.example.com"
    namespace, settings, other = (key.replace("/registry", root) for key in (NAMESPACE, SETTINGS, f"{NAMESPACE}-test"))
    scene.put(other, scene.values[NAMESPACE])

    plan = scene.plan(settings, old={namespace: scene.values[NAMESPACE], settings: scene.values[SETTINGS]})

    assert refused(plan) == {"no-namespace": [settings]}
