"""Tests which changes of objects `log` takes for one mistake, and that `revert` and `--manifests` agree with it."""

import shlex
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd import _core
from support.kubernetes.values import definition, json_value

pytestmark = pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")

FOLDERS = {
    "Application": ("shop.example/v1", "shop.example/applications"),
    "ConfigMap": ("v1", "configmaps"),
    "Deployment": ("apps/v1", "deployments"),
    "Endpoints": ("v1", "services/endpoints"),
    "Job": ("batch/v1", "jobs"),
    "NetworkPolicy": ("networking.k8s.io/v1", "networkpolicies"),
    "Namespace": ("v1", "namespaces"),
    "PersistentVolumeClaim": ("v1", "persistentvolumeclaims"),
    "Pod": ("v1", "pods"),
    "PriorityClass": ("scheduling.k8s.io/v1", "priorityclasses"),
    "Secret": ("v1", "secrets"),
    "Service": ("v1", "services/specs"),
    "ServiceAccount": ("v1", "serviceaccounts"),
    "StorageClass": ("storage.k8s.io/v1", "storageclasses"),
}


class Story:
    """Writes objects as an API server does, each one a second after the last."""

    def __init__(self, path):
        self.path, self.changes, self.objects = str(path / "a.db"), [], {}
        self.changes += definition("shop.example", "Application").items()
        self.changes += (
            (f"/registry/namespaces/{name}", json_value("v1", "Namespace", name)) for name in ("shop", "ci")
        )
        self.pause()

    def pause(self, revisions=1001):
        self.changes += [("/pause", "")] * revisions

    def put(self, kind, path, manager="kubectl-edit", metadata=None, **fields):
        (version, folder), (namespace, _, name) = FOLDERS[kind], path.rpartition("/")
        key, clock = f"/registry/{folder}/{path}", len(self.changes)
        entry = {"manager": manager, "time": f"2026-01-01T{clock // 3600:02}:{clock // 60 % 60:02}:{clock % 60:02}Z"}
        generation = self.objects[key] = self.objects.get(key, 0) + 1
        metadata = {"managedFields": [entry], "generation": generation, "uid": path, **(metadata or {})}
        self.changes.append((key, json_value(version, kind, name, namespace, metadata=metadata, **fields)))

    def delete(self, kind, path):
        self.changes.append((f"/registry/{FOLDERS[kind][1]}/{path}", None))

    def log(self, **options):
        Path(self.path).unlink(missing_ok=True)
        _core.make_snapshot(
            self.path, [(key.encode(), None if value is None else value.encode()) for key, value in self.changes]
        )
        return dcos_etcd.log(self.path, **options)

    def list_mistakes(self, **options):
        """Returns the summary of each mistake, and the words of its command after the revisions."""
        return [(one.summary, " ".join(shlex.split(one.revert)[5:])) for one in self.log(**options).mistakes]


@pytest.fixture
def story(tmp_path):
    return Story(tmp_path)


def test_two_mistakes_on_a_busy_cluster_have_two_commands(story):
    story.put("Deployment", "shop/web", spec={"image": "good"})
    story.put("Deployment", "shop/api", spec={"image": "good"})
    story.put("Service", "shop/web")
    for turn in range(8):
        story.put("Application", "ci/shop", "argocd", spec={"path": "shop"}, status={"reconciledAt": turn})
        story.put("ConfigMap", "shop/autoscaler", "cluster-autoscaler", data={"time": str(turn)})
        story.put("Pod", f"ci/job-{turn}", "gitlab-runner")
        if turn in {2, 3}:
            story.put("Deployment", "shop/web" if turn == 2 else "shop/api", spec={"image": "bad"})
        if turn == 5:
            story.delete("Service", "shop/web")
        story.delete("Pod", f"ci/job-{turn}")

    assert story.list_mistakes() == [
        (
            "Deployment shop/api, Deployment shop/web changed",
            "--object deployments/shop/api --object deployments/shop/web -n shop",
        ),
        ("Service shop/web deleted", "--deleted -n shop"),
    ]
    summaries = [group.summary for group in dcos_etcd.log(story.path).groups]
    assert "Application ci/shop changed 7 times (status or heartbeat)" in summaries


def test_a_rare_change_of_a_heartbeat_object_is_a_mistake(story):
    for turn in range(8):
        story.put("ConfigMap", "shop/state", "kubectl-edit" if turn == 4 else "operator", data={"time": str(turn)})

    assert story.list_mistakes() == [("ConfigMap shop/state changed", "-n shop")]


def test_mistakes_are_parted_by_author_and_namespace(story):
    changes = [("shop/a", "kubectl-patch"), ("shop/b", "Helm"), ("ci/a", "kubectl-edit"), ("shop/c", "kubectl-label")]
    for value in "12":
        for path, manager in changes:
            story.put("ConfigMap", path, manager, data={"value": value})

    assert story.list_mistakes() == [
        ("ConfigMap shop/b changed by helm", "-n shop"),
        ("ConfigMap ci/a changed", "-n ci"),
        ("ConfigMap shop/a, ConfigMap shop/c changed", "--object configmaps/shop/a --object configmaps/shop/c -n shop"),
    ]


def test_a_large_mistake_is_chosen_by_its_kinds(story):
    story.put("Service", "shop/other")
    for replicas in (1, 0):
        for number in range(12):
            story.put(
                "Deployment", f"team-{number % 3}/app-{number}".replace("team-0", "shop"), spec={"replicas": replicas}
            )
            if (replicas, number) == (0, 5):
                story.delete("Service", "shop/other")

    assert story.list_mistakes()[0] == ("12 Deployments changed in 3 namespaces", "deployments")


def test_the_work_of_kubernetes_is_no_mistake(story):
    story.put("Deployment", "shop/web", spec={"replicas": 1})
    story.put("Deployment", "shop/web", "kube-controller-manager", spec={"replicas": 5})

    assert story.list_mistakes() == []


def test_a_new_policy_and_a_replaced_object_have_commands(story):
    story.put("ConfigMap", "ci/settings", data={"value": "good"})
    story.put("NetworkPolicy", "shop/deny-all")
    story.delete("ConfigMap", "ci/settings")
    story.put("ConfigMap", "ci/settings", data={"value": "bad"})

    assert story.list_mistakes() == [
        ("NetworkPolicy shop/deny-all created", "--delete-created -n shop"),
        ("ConfigMap ci/settings deleted and created again", "-n ci"),
    ]


def owned_by(api_version, kind):
    return {"ownerReferences": [{"apiVersion": api_version, "kind": kind, "name": "web", "controller": True}]}


def written_by(**entry):
    return {"managedFields": [{"manager": "operator", **entry}]}


POD = {"subsets": [{"addresses": [{"ip": "192.0.2.1", "targetRef": {"kind": "Pod"}}]}]}
ENDED = {"status": {"completionTime": "2026-01-01T00:00:00Z"}}

TABLE = {
    "a ConfigMap": ("ConfigMap", {}, True),
    "a bare Pod": ("Pod", {}, True),
    "a finished Pod": ("Pod", {"status": {"phase": "Succeeded"}}, False),
    "the Pod of a ReplicaSet": ("Pod", {"metadata": owned_by("apps/v1", "ReplicaSet")}, False),
    "a running Job": ("Job", {}, True),
    "a finished Job": ("Job", {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}, False),
    "the claim of a StatefulSet": ("PersistentVolumeClaim", {"metadata": owned_by("apps/v1", "StatefulSet")}, True),
    "the claim of a Pod": ("PersistentVolumeClaim", {"metadata": owned_by("v1", "Pod")}, False),
    "written Endpoints": ("Endpoints", {"subsets": [{"addresses": [{"ip": "192.0.2.1"}]}]}, True),
    "Endpoints with only annotations": ("Endpoints", {"metadata": {"annotations": {"leader": "a"}}}, True),
    "Endpoints of Pods": ("Endpoints", POD, False),
    "empty Endpoints of Kubernetes": ("Endpoints", {"metadata": written_by(manager="kube-controller-manager")}, False),
    "a custom resource": ("Application", {"status": {"phase": "Succeeded"}}, True),
    "one with an odd status": ("Application", {"status": "fine"}, True),
    "one of a Pod": ("Application", {"metadata": owned_by("v1", "Pod")}, False),
    "one of a Deployment": ("Application", {"metadata": owned_by("apps/v1", "Deployment")}, True),
    "a finished one": ("Application", {"metadata": written_by(subresource="status"), **ENDED}, False),
    "a finished one that keeps its status": ("Application", {"metadata": written_by(), **ENDED}, True),
}


@pytest.mark.parametrize("name", TABLE)
def test_log_revert_and_manifests_agree(name, story, monkeypatch):
    kind, fields, comes_back = TABLE[name]
    story.put("Service", "shop/web-0", spec={} if comes_back else {"selector": {"app": "web"}})
    story.put(kind, "shop/web-0", **fields)
    story.delete(kind, "shop/web-0")
    found, revision = story.log(), len(story.changes) + 1
    monkeypatch.setenv("PATH", "")

    try:
        actions = [one.action for one in dcos_etcd.plan_revert(story.path, revisions=revision, deleted=True).steps]
    except dcos_etcd.KubectlError:
        actions = ["create"]  # only an object that may be written is compared with a server
    with dcos_etcd.open(story.path, revision=revision - 1) as snapshot:
        left_out = snapshot.kubernetes().manifests(namespace="shop").left_out

    assert (bool(found.mistakes), actions, not left_out) == (
        comes_back,
        ["create" if comes_back else "skip"],
        comes_back,
    )


def test_one_deletion_is_one_mistake_although_a_controller_has_written_last(story):
    writers = {"shop/a": "kubectl-create", "ci/b": "kube-controller-manager", "web/c": "kubectl-create"}
    for path, manager in writers.items():
        story.put("ConfigMap", path, manager)
    story.pause()
    for path in writers:
        story.delete("ConfigMap", path)

    assert [one.deleted for one in story.log().mistakes if one.deleted] == [3]


APPLY = "kubectl-client-side-apply"


def labeled(app):
    return {"labels": {"app": app}}


def in_release(name):
    return {"labels": {"app.kubernetes.io/managed-by": "Helm"}, "annotations": {"meta.helm.sh/release-name": name}}


@pytest.mark.parametrize("deleted", [False, True])
@pytest.mark.parametrize(
    ("manager", "prunes_first"), [(APPLY, False), ("kubectl", False), ("flux", False), ("argocd", True)]
)
def test_a_deployment_has_its_changes_and_its_deletions(story, manager, prunes_first, deleted):
    story.put("Deployment", "shop/web", manager, labeled("web"), spec={"image": "good"})
    story.put("ConfigMap", "shop/policy", manager, labeled("web"))
    story.put("Service", "shop/theirs", "kubectl-create")
    story.pause()
    if prunes_first:
        story.delete("ConfigMap", "shop/policy")
    story.put("Deployment", "shop/web", manager, labeled("web"), spec={"image": "bad"})
    story.delete("Service", "shop/theirs")
    if not prunes_first:
        story.delete("ConfigMap", "shop/policy")

    author = "" if manager.startswith("kubectl") else f" by {manager}"
    choice = "-n shop" if prunes_first else "--object configmaps/shop/policy --object deployments/shop/web -n shop"
    assert story.list_mistakes(deleted=deleted) == [
        (f"Deployment shop/web changed{author}; ConfigMap shop/policy deleted", "--deleted " * deleted + choice),
        ("Service shop/theirs deleted", "--deleted -n shop"),
    ]
    assert [(found.changed, found.deleted) for found in story.log().mistakes] == [(1, 1), (0, 1)]


@pytest.mark.parametrize(
    ("manager", "changed", "deleted"),
    [
        (APPLY, labeled("web"), labeled("db")),
        ("kubectl-edit", labeled("web"), labeled("web")),
        ("helm", in_release("web"), in_release("db")),
    ],
    ids=["other labels", "a command that deletes nothing", "another release"],
)
def test_an_unrelated_deletion_is_no_part_of_a_deployment(story, manager, changed, deleted):
    story.put("Deployment", "shop/web", manager, changed, spec={"image": "good"})
    story.put("ConfigMap", "shop/db", manager, deleted)
    story.pause()
    if manager == "helm":
        story.put("Secret", "shop/sh.helm.release.v1.web.v2", manager)
    story.put("Deployment", "shop/web", manager, changed, spec={"image": "bad"})
    story.delete("ConfigMap", "shop/db")

    assert [(found.changed, found.deleted) for found in story.log().mistakes] == [(1, 0), (0, 1)]
    assert story.list_mistakes(deleted=True) == [("ConfigMap shop/db deleted", "--deleted -n shop")]


def test_an_upgrade_that_only_drops_objects_has_its_release(story):
    story.put("ConfigMap", "shop/policy", "helm", in_release("web"))
    story.put("ConfigMap", "ci/policy", "helm", in_release("web"))
    story.pause()
    story.put("Secret", "shop/sh.helm.release.v1.web.v2", "helm")
    story.delete("ConfigMap", "shop/policy")
    story.delete("ConfigMap", "ci/policy")

    assert story.list_mistakes() == [("ConfigMap ci/policy, ConfigMap shop/policy deleted by helm", "--delete-created")]
    assert shlex.split(story.log(deleted=True).undo)[5:] == ["--deleted", "--yes"]


def test_an_upgrade_lasts_as_long_as_its_revision_is_pending(story):
    story.put("Deployment", "shop/web", "helm", in_release("web"), spec={"image": "good"})
    story.put("ConfigMap", "shop/policy", "helm", in_release("web"))
    story.put("Service", "shop/web", "helm", in_release("web"))
    story.pause()
    story.put("Secret", "shop/sh.helm.release.v1.web.v2", "helm", {"labels": {"status": "pending-upgrade"}})
    story.pause(101)
    story.put("Deployment", "shop/web", "helm", in_release("web"), spec={"image": "bad"})
    story.pause(101)
    story.delete("ConfigMap", "shop/policy")
    story.put("Secret", "shop/sh.helm.release.v1.web.v2", "helm", {"labels": {"status": "deployed"}})
    story.delete("Service", "shop/web")

    [(summary, choice), later] = story.list_mistakes()

    assert summary == "Deployment shop/web changed by helm; ConfigMap shop/policy deleted"
    assert ("--delete-created" in choice, later) == (True, ("Service shop/web deleted", "--deleted -n shop"))


@pytest.mark.parametrize("is_installed", [False, True])
def test_two_releases_in_one_namespace_are_two_operations(story, is_installed):
    for name in ("api", "cache")[: 1 + is_installed]:
        story.put("Deployment", f"shop/{name}", "helm", in_release(name), spec={"image": "old"})
    story.put("Service", "shop/api", "helm", in_release("api"), spec={"port": 1})
    story.pause()
    for name in ("api", "cache"):
        story.put("Secret", f"shop/sh.helm.release.v1.{name}.v2", "helm", {"labels": {"status": "pending-upgrade"}})
        story.put("Deployment", f"shop/{name}", "helm", in_release(name), spec={"image": "new"})
    story.put("Service", "shop/api", "helm", in_release("api"), spec={"port": 2})
    for name in ("api", "cache"):
        story.put("Secret", f"shop/sh.helm.release.v1.{name}.v2", "helm", {"labels": {"status": "deployed"}})

    found = dict(story.list_mistakes())

    own = found.pop("Deployment shop/api, Service shop/api changed by helm")
    assert ("--object deployments/shop/api" in own, "cache" in own) == (True, False)
    assert list(found) == (["Deployment shop/cache changed by helm"] if is_installed else [])


def test_a_replaced_hook_belongs_to_its_upgrade(story):
    story.put("Deployment", "shop/db", "helm", in_release("db"), spec={"image": "old"})
    story.put("Secret", "shop/password", "helm", data={"password": "b2xk"})
    story.put("ConfigMap", "shop/theirs")
    story.pause()
    story.put("Secret", "shop/sh.helm.release.v1.db.v2", "helm", {"labels": {"status": "pending-upgrade"}})
    story.delete("Secret", "shop/password")
    story.put("Secret", "shop/password", "helm", data={"password": "bmV3"})
    story.put("Deployment", "shop/db", "helm", in_release("db"), spec={"image": "new"})
    story.delete("ConfigMap", "shop/theirs")

    assert story.list_mistakes() == [
        (
            "Deployment shop/db changed by helm; Secret shop/password deleted and created again",
            "--delete-created -n shop",
        ),
        ("ConfigMap shop/theirs deleted", "--deleted -n shop"),
    ]


def test_a_reinstallation_lasts_until_its_revision_is_deployed(story):
    revision = "shop/sh.helm.release.v1.db.v1"

    def install():
        story.put("Secret", revision, "helm", {"labels": {"status": "pending-install"}})
        story.put("Secret", "shop/password", "helm", in_release("db"))
        story.put("Secret", revision, "helm", {"labels": {"status": "deployed"}})

    install()
    story.pause()
    story.delete("Secret", "shop/password")
    story.delete("Secret", revision)
    install()
    deployed = len(story.changes) + 1
    story.put("Secret", revision, "helm", {"labels": {"status": "superseded"}})

    assert [mistake.last_revision for mistake in story.log().mistakes] == [deployed]


def test_frequent_deployments_do_not_make_their_deletions_routine(story):
    story.put("ConfigMap", "shop/web-0", "flux", labeled("web"))
    story.put("Deployment", "shop/web", "flux", labeled("web"), spec={"settings": 0})
    for number in range(1, 5):
        story.pause(101)
        story.put("ConfigMap", f"shop/web-{number}", "flux", labeled("web"))
        story.put("Deployment", "shop/web", "flux", labeled("web"), spec={"settings": number})
        story.delete("ConfigMap", f"shop/web-{number - 1}")

    assert story.list_mistakes()[-1] == ("Deployment shop/web changed by flux; ConfigMap shop/web-3 deleted", "-n shop")


def test_a_change_belongs_to_the_deletion_that_it_prepares(story):
    story.put("Deployment", "shop/web", spec={"replicas": 3})
    story.put("Service", "shop/web")
    story.pause()
    story.put("Deployment", "shop/web", spec={"replicas": 0})
    story.delete("Service", "shop/web")
    story.delete("Deployment", "shop/web")

    assert story.list_mistakes() == [
        ("Deployment shop/web changed; Deployment shop/web, Service shop/web deleted", "-n shop")
    ]
    assert shlex.split(story.log().undo)[5:] == ["-n", "shop", "--yes"]


def test_a_command_for_all_namespaces_is_not_joined_with_another_command(story):
    story.put("Namespace", "web")
    story.put("Secret", "shop/db", data={"password": "b2xk"})
    story.pause()
    for name in ("ci", "shop", "web"):
        story.put("Namespace", name, "kubectl-label", labeled("bad"))
    story.put("Secret", "shop/db", "kubectl-patch", data={"password": "bmV3"})

    assert story.list_mistakes() == [
        ("Namespace ci, Namespace shop, Namespace web changed", ""),
        ("Secret shop/db changed", "-n shop"),
    ]


def test_two_commands_for_one_object_count_it_once(story):
    for manager in ("kubectl-create", "kubectl-edit", "kubectl-patch"):
        story.put("ConfigMap", "shop/web", manager, data={"value": manager})

    assert [(found.summary, found.changed) for found in story.log().mistakes] == [("ConfigMap shop/web changed", 1)]


@pytest.mark.parametrize(
    ("spec", "is_mistake"),
    [({"size": 1}, True), ({"size": 1, "tier": "default"}, True), ({"size": 1, "backup": "daily", "tier": "a"}, False)],
    ids=["lost", "lost beside a new default", "only a new default"],
)
def test_a_field_that_is_lost_without_a_new_generation_is_a_change(story, spec, is_mistake):
    story.put("Application", "shop/db", metadata={"generation": 1}, spec={"size": 1, "backup": "daily"})
    story.put("Application", "shop/db", metadata={"generation": 1}, spec=spec, status={"ready": True})

    assert story.list_mistakes() == ([("Application shop/db changed", "-n shop")] if is_mistake else [])


def test_the_settings_of_the_default_account_count(story):
    story.put("ServiceAccount", "ci/default", "kube-controller-manager")
    story.put("ServiceAccount", "shop/default", imagePullSecrets=[{"name": "registry"}])
    story.put("ServiceAccount", "shop/default")
    story.delete("ServiceAccount", "ci/default")

    assert story.list_mistakes() == [("ServiceAccount shop/default changed", "-n shop")]


@pytest.mark.parametrize("pause", [0, 101])
def test_a_burst_that_ends_is_one_mistake(story, pause):
    story.put("Secret", "shop/tls", "issuer", data={"key": "Z29vZA=="})
    first = len(story.changes) + 2
    for turn in range(6):
        story.put("Secret", "shop/tls", "issuer", data={"key": "YmFk" * (5 - turn)})
        story.pause(pause)
    story.pause(101)

    assert [(found.summary, found.first_revision) for found in story.log().mistakes] == [
        ("Secret shop/tls changed by issuer", first)
    ]


def test_a_new_default_class_has_a_command(story):
    story.put("PriorityClass", "high", value=1000)
    story.put("PriorityClass", "low", value=1, globalDefault=True)
    story.put("StorageClass", "slow", metadata={"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}})

    assert story.list_mistakes() == [("PriorityClass low, StorageClass slow created", "--delete-created")]


@pytest.mark.parametrize(("chosen", "count"), [({"object": "configmaps/shop/a"}, 1), ({"namespace": "shop"}, 2)])
def test_only_chosen_objects_count_as_short_lived(story, chosen, count):
    first = len(story.changes) + 2
    for path in ("shop/a", "shop/b", "ci/c"):
        story.put("ConfigMap", path)
        story.delete("ConfigMap", path)
    story.changes += [("/lock", "held"), ("/lock", None)]
    story.log()

    with pytest.raises(dcos_etcd.ObjectNotFoundError, match=f"both created and deleted {count} key"):
        dcos_etcd.plan_revert(story.path, revisions=(first, len(story.changes) + 1), **chosen)
