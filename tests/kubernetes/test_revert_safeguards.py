"""What `revert` must not write or delete on a real control plane. CI runs these tests."""

import pytest
import yaml

import dcos_etcd
from dcos_etcd._commands.revert import kubectl
from dcos_etcd._commands.revert.kubectl import Api
from support.kubernetes.accidents import manifests as make
from support.kubernetes.accidents.manifests import apply
from support.kubernetes.control_plane import ControlPlane
from support.needs import needs
from support.waiting import wait_until

pytestmark = needs("kubernetes")


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with ControlPlane(tmp_path_factory.mktemp("safeguards")) as started:
        yield started


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    with ControlPlane(tmp_path_factory.mktemp("other")) as started:
        yield started


@pytest.fixture
def plan(plane, tmp_path_factory, monkeypatch):
    """Returns a function that plans to undo the changes after a revision."""
    for name, value in plane.environment.items():
        monkeypatch.setenv(name, value)

    def make_plan(start, end=None, **options):
        revisions = (start + 1, end or plane.read_revision())
        backup = plane.backup(tmp_path_factory.mktemp("backup") / "etcd.tar.zst")
        defaults = {"kubeconfig": plane.kubeconfig, "encryption_config": plane.encryption_config, **plane.etcd.access}
        return dcos_etcd.plan_revert(backup, revisions=revisions, **defaults | options)

    return make_plan


def prepare(plane, space, *objects):
    """Creates a namespace with objects, and returns the revision after that."""
    apply(plane, make.namespace(space), *objects)
    return plane.read_revision()


def list_actions(steps):
    return {step.name: step.action for step in steps if step.action != "skip"}


def read_themes(plane, space):
    found = plane.api.get(f"/api/v1/namespaces/{space}/configmaps")["items"]
    return {one["metadata"]["name"]: one["data"]["theme"] for one in found if "theme" in one["data"]}


def test_created_objects_are_deleted_only_on_request_and_never_with_their_data(plane, plan):
    start, policy = plane.read_revision(), {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}
    holders = [
        make.namespace("created"),
        make.definition("created.example", "Gate"),
        make.volume("disk", "created"),
        make.claim("created/claim", "created"),
        make.workload("StatefulSet", "created/db", replicas=0, **policy),
    ]
    apply(plane, *holders, make.config_map("created/plain"))
    kept = {one["metadata"]["name"]: "keep" for one in holders}

    assert list_actions(plan(start).steps).items() >= (kept | {"plain": "keep"}).items()
    assert list_actions(plan(start, delete_created=True).steps).items() >= (kept | {"plain": "delete"}).items()


def test_later_changes_stay(plane, plan):
    start = prepare(plane, "later", *(make.config_map(f"later/{name}") for name in ("changed", "deleted", "gone")))
    apply(plane, *(make.config_map(f"later/{name}", "bad") for name in ("changed", "created", "gone")))
    plane.kubectl("delete", "configmap/deleted", "--namespace=later")
    end, later = plane.read_revision(), dict.fromkeys(("changed", "created", "deleted"), "later")
    early = plan(start, namespace="later", delete_created=True)
    apply(plane, *(make.config_map(f"later/{name}", "later") for name in later))
    plane.kubectl("delete", "configmap/gone", "--namespace=later")

    for planned in (early, plan(start, end, namespace="later", delete_created=True)):
        report = planned.apply()

        assert (report.complete, set(list_actions(report.left))) == (False, {*later, "gone"})
        assert read_themes(plane, "later") == later


def test_a_change_just_before_the_write_stays(plane, plan, monkeypatch):
    start, send = prepare(plane, "race", make.config_map("race/changed")), Api.send
    apply(plane, make.config_map("race/changed", "bad"), make.config_map("race/created", "bad"))

    def change_first(api, method, ref, *args, **kwargs):
        if method in ("PUT", "DELETE"):
            apply(plane, make.config_map(f"race/{ref.name}", "later"))
        return send(api, method, ref, *args, **kwargs)

    planned = plan(start, namespace="race", delete_created=True)
    monkeypatch.setattr(Api, "send", change_first)

    assert not planned.apply().complete
    assert read_themes(plane, "race") == {"changed": "later", "created": "later"}


def test_nothing_starts_without_its_claim_or_its_secret(plane, plan):
    objects = [
        make.claim("needs/claim", "needs"),
        make.workload("StatefulSet", "needs/db", replicas=0),
        make.secret("needs/login"),
        make.manifest("needs.example/v1", "Queue", "needs/queue"),
    ]
    apply(plane, make.definition("needs.example", "Queue"), make.volume("needs", "needs"))
    start = prepare(plane, "needs", *objects)
    plane.kubectl("delete", "--filename=-", stdin=make.format_file(*objects))
    planned = plan(start, namespace="needs", timeout=1)
    plane.kubectl("create", "quota", "none", "--hard=persistentvolumeclaims=0,secrets=0", "--namespace=needs")
    probe = ("kubectl", "create", "secret", "generic", "probe", "--namespace=needs", "--dry-run=server")
    wait_until(lambda: "exceeded quota" in plane.run(*probe).stderr)

    left = {step.name: step.detail for step in planned.apply().left}

    assert plane.kubectl("get", "statefulsets,queues", "--namespace=needs", "--output=name") == ""
    assert "waits for a PVC" in left["db"]
    assert "waits for a Secret" in left["queue"]


def test_a_namespace_brings_back_the_objects_that_went_after_the_span(plane, plan):
    start = prepare(plane, "slow", make.config_map("slow/settings"))
    marked = plane.api.send("DELETE", "/api/v1/namespaces/slow")["metadata"]["resourceVersion"]
    wait_until(lambda: not plane.api.has("/api/v1/namespaces/slow"))

    assert plan(start, int(marked), namespace="slow").apply().complete
    assert read_themes(plane, "slow") == {"settings": "light"}


def test_the_disk_of_a_dying_claim_is_retained_if_etcd_is_out_of_reach(plane, plan):
    storage = (make.volume("dying", "dying", "Delete"), make.claim("dying/claim", "dying"))
    start = prepare(plane, "dying", *storage, make.workload("Deployment", "dying/web", claim="claim"))
    plane.kubectl("delete", "pvc/claim", "--namespace=dying", "--wait=false")

    report = plan(start, namespace="dying", endpoints="http://127.0.0.1:1", timeout=1).apply()

    assert not report.complete
    assert plane.api.get("/api/v1/persistentvolumes/dying")["spec"]["persistentVolumeReclaimPolicy"] == "Retain"


def test_the_disk_of_a_dying_claim_is_retained_if_it_can_not_be_read(plane, plan, monkeypatch):
    storage = (make.volume("unread", "unread", "Delete"), make.claim("unread/claim", "unread"))
    start, get = prepare(plane, "unread", *storage, make.workload("Deployment", "unread/web", claim="claim")), Api.get
    plane.kubectl("delete", "pvc/claim", "--namespace=unread", "--wait=false")

    def refuse_volumes(api, ref):
        if ref.plural == "persistentvolumes":
            raise kubectl.RefusedError(503, "the storage is being initialized")
        return get(api, ref)

    monkeypatch.setattr(Api, "get", refuse_volumes)
    plan(start, namespace="unread", endpoints="http://127.0.0.1:1", timeout=1).apply()

    assert plane.api.get("/api/v1/persistentvolumes/unread")["spec"]["persistentVolumeReclaimPolicy"] == "Retain"


def test_another_cluster_gets_no_write(plane, other, plan, tmp_path):
    start, kubeconfig = prepare(plane, "ours", make.config_map("default/ours")), tmp_path / "current"
    plane.kubectl("delete", "configmap/ours", "--namespace=default")
    kubeconfig.write_text(plane.kubeconfig.read_text())
    planned = plan(start, kubeconfig=kubeconfig, allow_other_cluster=True)

    kubeconfig.write_text(other.kubeconfig.read_text())

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="kubectl reaches another cluster"):
        plan(start, kubeconfig=kubeconfig)
    with pytest.raises(dcos_etcd.InvalidArgumentError, match="another cluster than for the plan"):
        planned.apply()
    assert read_themes(other, "default") == {}


def spoil(plane, space):
    """Creates a namespace with a ConfigMap, changes that, and returns the revision before the change."""
    start = prepare(plane, space, make.config_map(f"{space}/settings"))
    apply(plane, make.config_map(f"{space}/settings", "bad"))
    return start


def test_a_wrong_selector_chooses_nothing(plane, plan):
    start = spoil(plane, "typo")

    with pytest.raises(dcos_etcd.InvalidArgumentError, match="the plan without a kind shows the kinds"):
        plan(start, kind="confgmap").apply()
    with pytest.raises(dcos_etcd.ObjectNotFoundError, match="configmap/typo/settings is outside of"):
        plan(start, object="configmap/typo/settings", namespace="default").apply()
    assert read_themes(plane, "typo") == {"settings": "bad"}


def test_objects_do_not_bypass_an_api_server_that_kubectl_can_not_use(plane, plan, tmp_path, monkeypatch):
    start, expired = spoil(plane, "unusable"), yaml.safe_load(plane.kubeconfig.read_text())
    expired["users"][0]["user"]["token"] = "expired"
    (tmp_path / "expired").write_text(yaml.safe_dump(expired))
    planned = plan(start, namespace="unusable")

    with pytest.raises(dcos_etcd.KubectlError, match="can't use the API server: Unauthorized"):
        plan(start, kubeconfig=tmp_path / "expired").apply()
    with pytest.raises(dcos_etcd.KubectlError, match=r"'kubectl proxy' does not start: .*typo"):
        plan(start, context="typo").apply()
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(dcos_etcd.KubectlError, match="kubectl is not in PATH"):
        planned.apply()
    assert read_themes(plane, "unusable") == {"settings": "bad"}


def test_the_same_plan_finishes_after_its_proxy_has_died(plane, plan, monkeypatch):
    planned, proxies = plan(spoil(plane, "cut"), namespace="cut"), []
    spawn, send = kubectl.spawn_process, Api.send

    def spawn_and_note(*args, **kwargs):
        proxies.append(spawn(*args, **kwargs))
        return proxies[-1]

    def kill_first(api, method, *args, **kwargs):
        if method == "PUT":
            proxies[-1].kill()
            proxies[-1].wait()
        return send(api, method, *args, **kwargs)

    with monkeypatch.context() as patch:
        patch.setattr(kubectl, "spawn_process", spawn_and_note)
        patch.setattr(Api, "send", kill_first)
        [left] = planned.apply().left

    assert "kubectl can't use the API server" in left.detail
    assert read_themes(plane, "cut") == {"settings": "bad"}
    assert (planned.apply().complete, read_themes(plane, "cut")) == (True, {"settings": "light"})


def test_an_object_of_a_kind_that_is_gone_is_left(plane, plan):
    apply(plane, make.definition("gone.example", "Door"))
    start = prepare(plane, "gone", make.manifest("gone.example/v1", "Door", "gone/front"))
    plane.kubectl("delete", "doors/front", "--namespace=gone")
    planned = plan(start, namespace="gone", timeout=1)
    plane.kubectl("delete", "crd/doors.gone.example")
    wait_until(lambda: plane.run("kubectl", "get", "--raw=/apis/gone.example/v1/doors").returncode)

    [left] = planned.apply().left

    assert (left.name, "does not serve doors in gone.example/v1" in left.detail) == ("front", True), left
    assert not plane.api.has("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/doors.gone.example")
