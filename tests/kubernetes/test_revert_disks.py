"""A return to a backup costs no disk, and runs nothing again. `DCOS_ETCD_TEST_DAYS` is the number of random days."""

import itertools
import os
import random
import shlex

import pytest
import yaml

import dcos_etcd
from dcos_etcd._commands.revert.kubectl import Api
from support.command_line import call_main
from support.kubernetes.accidents import manifests as make
from support.kubernetes.accidents.day import Day, locate
from support.kubernetes.control_plane import ControlPlane
from support.needs import needs
from support.waiting import wait_until

pytestmark = [needs("kubernetes"), pytest.mark.filterwarnings("ignore::dcos_etcd.SnapshotWarning")]

NUMBERS = itertools.count()
GONE = "DATA IS PROBABLY GONE"
RETAIN = {"persistentVolumeReclaimPolicy": "Retain"}


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with ControlPlane(tmp_path_factory.mktemp("disks")) as started:
        yield started


@pytest.fixture(scope="module")
def staging(tmp_path_factory):
    with ControlPlane(tmp_path_factory.mktemp("staging")) as started:
        yield started


@pytest.fixture
def day(plane, monkeypatch):
    for name, value in plane.environment.items():
        monkeypatch.setenv(name, value)
    return Day(plane, f"day{next(NUMBERS)}")


def find(steps, found):
    name, kind = found["metadata"]["name"], found["kind"].lower()
    [step] = (step for step in steps if step.name == name and step.resource.partition(".")[0] == f"{kind}s")
    return step


def list_writes(plan):
    return {step.name for step in plan.steps if step.action in ("create", "update", "delete")}


def follow(advice, *flags):
    return call_main(*shlex.split(advice.rpartition(": dcos-etcdctl ")[2]), *flags)


def add_database(day):
    group = f"{day.space}.example"
    definition = day.create(make.definition(group, "Database"))
    return definition, day.create(make.manifest(f"{group}/v1", "Database", f"{day.space}/db", spec={"instances": 2}))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("DCOS_ETCD_TEST_DAYS", "1"))))
def test_a_random_day_keeps_its_disks_and_its_finished_jobs(day, seed):
    dice, names = random.Random(seed), (f"n{number}" for number in itertools.count())

    def add_volume():
        return day.add_volume(next(names), dice.choice(["Delete", "Retain"]))

    def add_claim():
        owner = None
        for _ in range(dice.randrange(4)):
            owner = day.add_map(next(names), owner)
        claims.append(day.add_claim(next(names), add_volume(), owner))

    def take_claim():
        return claims.pop(dice.randrange(len(claims)))

    def reinstall():
        day.delete(claim := take_claim())
        claims.append(day.add_claim(claim["metadata"]["name"], add_volume()))

    claims, jobs = [], [day.start_job(next(names)) for _ in range(2)]
    sets = [day.add_set(next(names), policy) for policy in ("Delete", "Retain")]
    for _ in range(4):
        add_claim()
    day.begin()
    work = [
        add_claim,
        reinstall,
        lambda: claims.append(day.rename_claim(take_claim(), next(names))),
        lambda: day.delete_storage(take_claim()),
        lambda: day.scale_up(dice.choice(sets)),
        lambda: day.finish_job(next(filter(day.has, jobs))),
    ]
    for act in dice.sample(work * 2, 11):
        act()
    bound, running = day.list_bindings(), list(map(day.has, jobs))
    assert len(bound) > len(claims)

    for delete_created in (False, True):
        day.plan(delete_created=delete_created).apply()
        wait_until(lambda: all(make.is_ready(day.plane, found) for found in sets))

        assert day.list_bindings() >= bound
        assert list(map(day.has, jobs)) == running
        assert day.read(day.settings)["data"] == day.settings["data"]


@pytest.mark.parametrize("is_span", [False, True])
def test_the_owners_of_a_claim_stay_unless_they_are_named(day, is_span):
    day.begin()
    first, top = int(day.read(day.settings)["metadata"]["resourceVersion"]), day.add_map("top")
    group = f"{day.space}.example"
    day.create(make.definition(group, "Database"))
    database = day.create(make.manifest(f"{group}/v1", "Database", f"{day.space}/db"), top)
    day.add_claim("data", owner=database)
    day.add_map("plain")
    options = {"delete_created": True}
    if is_span:
        options["revisions"] = (first, day.plane.read_revision())
        day.backup = day.plane.backup(day.backup.with_suffix(".later.db"))

    plan, named = day.plan(**options), day.plan(object=f"cm/{day.space}/top", **options)

    assert (list_writes(plan), list_writes(named)) == ({"app", "plain"}, {"top"})
    assert f"DELETE THE DISK of the PVC {day.space}/data" in find(named.steps, top).detail


def test_an_owner_stays_if_it_gets_its_claim_after_the_plan(day):
    day.begin()
    owner = day.add_map("owner")
    plan = day.plan(delete_created=True)
    day.add_claim("data", owner=owner)

    assert (plan.apply().ok, day.has(owner)) == (False, True)


def test_the_whole_cluster_keeps_its_nodes_and_the_owners_of_namespaces(day):
    def add(version, kind, name, owner=None, **fields):
        return day.create(make.manifest(version, kind, name, **fields), owner)

    retired = add("v1", "Node", "retired")
    day.begin()
    day.delete(retired)
    add("v1", "Node", "added")
    add("storage.k8s.io/v1", "CSINode", "added", spec={"drivers": []})
    add("v1", "Namespace", "tenant", add("rbac.authorization.k8s.io/v1", "ClusterRole", "tenant"))
    day.add_volume("disk")
    day.create(make.claim("tenant/data", day.space))

    assert list_writes(day.plan(prefix="/registry/", delete_created=True)) == {"app"}
    assert list_writes(day.plan(object=["node/retired", "node/added"], delete_created=True)) == {"retired", "added"}


def test_no_scale_down_deletes_a_claim(day):
    deleting, retaining, (_, database) = day.add_set("deleting"), day.add_set("retaining", "Retain"), add_database(day)
    day.begin()
    day.scale_up(deleting)
    day.scale_up(retaining)
    day.patch(database, spec={"instances": 3})
    day.add_claim("db-3", owner=database)

    plan = day.plan()

    assert (list_writes(plan), plan.ok) == ({"app", "retaining"}, False)
    assert "1 update" in follow(find(plan.steps, deleting).detail, "--dry-run").stdout


def test_only_a_retained_volume_returns_by_itself(day):
    volume = day.add_volume("lost")
    lost, kept = day.add_claim("lost", volume), day.add_claim("kept", day.add_volume("kept", "Retain"))
    day.begin()
    day.delete_storage(lost)
    day.delete_storage(kept)

    plan = day.plan()
    report = plan.apply()

    assert all(GONE in find(steps, found).detail for steps in (plan.steps, report.left) for found in (lost, volume))
    assert [day.read(claim)["status"]["phase"] for claim in (lost, kept)] == ["Pending", "Bound"]
    assert follow(find(report.left, volume).detail, "--yes").returncode == 0
    assert day.has(volume)


def test_another_cluster_gets_no_disk(day, staging):
    claim = day.add_claim("data", day.add_volume("disk", "Retain"))
    day.begin()

    plan = day.plan(kubeconfig=staging.kubeconfig, allow_other_cluster=True)
    report = plan.apply()

    assert not staging.api.has(locate(day.find_volume(claim)))
    assert all("the other cluster" in find(steps, claim).detail for steps in (plan.steps, report.left))


def test_a_volume_keeps_its_new_claim_and_its_new_size(day):
    claim, grown = day.add_claim("data"), day.find_volume(day.add_claim("grown"))
    day.begin()
    day.rename_claim(claim, "renamed")
    day.patch(grown, spec={"capacity": {"storage": "2Gi"}})

    plan = day.plan()

    assert list_writes(plan) == {"app", "data"}
    assert f"belongs to the PVC {day.space}/renamed" in find(plan.steps, claim).detail
    named = day.plan(kind="pv", name=[f"{day.space}-data", f"{day.space}-grown"])
    assert (list_writes(named), named.ok) == (set(), False)
    assert "its size stays 2Gi" in find(named.steps, grown).detail


def hold(day, claim):
    """Returns a pod that uses the claim."""
    pod = make.workload("Deployment", f"{day.space}/db", claim=claim["metadata"]["name"])["spec"]["template"]["spec"]
    pod = day.create(make.manifest("v1", "Pod", f"{day.space}/db", spec=pod))
    wait_until(lambda: "nodeName" in day.read(pod)["spec"])
    return pod


def start_deletion(day, *objects):
    for found in objects:
        day.api.send("DELETE", locate(found))


def is_dying(day, found):
    return "deletionTimestamp" in day.read(found)["metadata"]


@pytest.mark.parametrize("choice", ["namespace", "names", "span"])
def test_a_rescue_keeps_the_policy_the_size_and_the_binding(day, choice):
    resizable = {"provisioner": "csi.shop.example", "allowVolumeExpansion": True}
    make.apply(day.plane, make.manifest("storage.k8s.io/v1", "StorageClass", day.space, **resizable))
    volume = day.find_volume(claim := day.add_claim("data"))
    hold(day, claim)
    day.begin()
    first = day.plane.read_revision() + 1
    day.patch(volume, metadata={"labels": {"tier": "bad"}}, spec={"capacity": {"storage": "5Gi"}})
    day.patch(claim, metadata={"labels": {"tier": "bad"}}, spec={"resources": {"requests": {"storage": "5Gi"}}})
    start_deletion(day, claim, volume)
    day.patch(volume, spec=RETAIN)
    specs = [day.read(found)["spec"] for found in (claim, volume)]
    options = {"object": [f"pv/{day.space}-data", f"pvc/{day.space}/data"]} if choice == "names" else {}
    if choice == "span":
        options["revisions"] = (first, day.plane.read_revision())
        day.backup = day.plane.backup(day.backup.with_suffix(".later.db"))

    plan = day.plan(**options)
    report = plan.apply()

    assert report.ok, report
    assert [day.read(found)["spec"] for found in (claim, volume)] == specs
    for found, is_updated in ((claim, True), (volume, choice != "namespace")):
        assert (find(report.done, found).action, is_dying(day, found)) == ("rescue", False)
        assert len(find(plan.steps, found).fields) == is_updated
        assert ("labels" not in day.read(found)["metadata"]) == is_updated
    assert any("keeps its other changes" in warning for warning in report.warnings) == (choice == "namespace")


def test_a_dying_volume_that_is_not_rescued_is_reported(day):
    volume = day.find_volume(day.add_claim("data"))
    day.begin()
    start_deletion(day, volume)
    day.patch(volume, spec=RETAIN)

    left = day.plan(endpoints="http://127.0.0.1:1", timeout=0).apply().left

    assert f"held by the PVC {day.space}/data. Only a run with access to etcd" in find(left, volume).detail
    older, day.backup = day.backup, day.plane.backup(day.backup.with_suffix(".later.db"))
    plan = day.plan(object=f"pv/{day.space}-data", endpoints="http://127.0.0.1:1")
    assert [(step.action, step.code) for step in plan.steps] == [("blocked", "needs-etcd")]
    day.backup = older
    assert (day.plan().apply().ok, is_dying(day, volume)) == (True, False)


@pytest.mark.parametrize("kind", ["pvc", "pv"])
def test_a_disk_that_is_terminating_in_the_backup_is_rescued_only_by_its_name(day, kind):
    hold(day, claim := day.add_claim("data"))
    found = claim if kind == "pvc" else day.find_volume(claim)
    start_deletion(day, found)
    day.add_map("later")
    day.plane.etcd.etcdctl("compact", "--physical", str(day.plane.read_revision()))
    day.begin()
    day.patch(found, metadata={"labels": {"tier": "new"}})

    wider = day.plan().apply()

    assert (wider.ok, is_dying(day, found)) == (False, True)
    log = dcos_etcd.log(day.backup, deleted=True, encryption_config=day.plane.encryption_config)
    [mistake] = (one for one in log.mistakes if f"{day.space}{'/' if kind == 'pvc' else '-'}data" in str(one.revert))
    assert find(dcos_etcd.plan_revert(mistake, **day.plane.etcd.access).steps, found).action == "rescue"
    assert "rescue" in follow(f": {mistake.revert}", "--dry-run", *day.plane.flags).stdout
    for _ in range(2):
        assert follow(find(wider.left, found).detail, "--yes", *day.plane.flags).returncode == 0
    live = day.read(found)
    assert (is_dying(day, found), live["spec"], live["status"]["phase"]) == (False, found["spec"], "Bound")
    assert (live["metadata"]["uid"], live["metadata"]["labels"]) == (found["metadata"]["uid"], {"tier": "new"})
    assert day.plan().apply().ok


def test_a_claim_that_is_terminating_in_the_backup_is_never_created(day):
    pod = hold(day, claim := day.add_claim("data", day.add_volume("disk", "Retain")))
    start_deletion(day, claim)
    day.begin()
    early = day.plan(object=f"pvc/{day.space}/data")
    day.delete(pod)
    wait_until(lambda: not day.has(claim))

    for plan in (early, day.plan(object=f"pvc/{day.space}/data")):
        assert "older backup" in find(plan.apply().left, claim).detail
    assert (day.plan(kind="pvc").apply().ok, day.has(claim)) == (True, False)


def test_a_terminating_claim_is_not_rescued_for_the_garbage_collector(day):
    hold(day, claim := day.add_claim("data", owner=(owner := day.add_map("owner"))))
    day.delete(owner)
    wait_until(lambda: is_dying(day, claim))
    day.begin()

    [step] = day.plan(object=f"pvc/{day.space}/data").apply().left

    patch, _, revert = step.detail.partition("run: ")[2].partition(" && ")
    day.plane.kubectl(*shlex.split(patch)[1:])
    assert (follow(f": {revert}", "--yes", *day.plane.flags).returncode, is_dying(day, claim)) == (0, False)


def test_a_rescue_overwrites_no_change_after_the_plan(day):
    hold(day, claim := day.add_claim("data"))
    day.patch(held := day.add_map("held"), metadata={"finalizers": ["shop.example/hold"]})
    day.begin()
    start_deletion(day, claim, held)
    plan = day.plan(timeout=0)
    for found in (claim, held):
        day.patch(found, metadata={"labels": {"tier": "new"}})

    report = plan.apply()

    assert ({step.name for step in report.left}, is_dying(day, claim)) == ({"data", "held"}, False)
    assert [day.read(found)["metadata"].get("labels") for found in (claim, held)] == [{"tier": "new"}] * 2
    assert (day.plan().apply().ok, is_dying(day, held)) == (True, False)


def test_put_back_checks_the_live_value_of_a_rescue(day):
    volume = day.find_volume(claim := day.add_claim("data", day.add_volume("disk", "Retain")))
    day.begin()
    day.patch(volume, metadata={"finalizers": ["shop.example/hold"]}, spec={"persistentVolumeReclaimPolicy": "Delete"})
    start_deletion(day, volume)
    day.delete(claim)

    plan = day.plan(object=f"pv/{day.space}-disk", timeout=0)

    assert any("its PVC is gone and its reclaim policy is Delete" in warning for warning in plan.warnings)
    assert (plan.apply().ok, is_dying(day, volume)) == (False, True)
    day.api.send("PATCH", locate(volume), {"metadata": {"finalizers": None}})


def test_an_encrypted_volume_is_rescued_only_with_its_live_spec(staging, day):
    config = yaml.safe_load(staging.encryption_config.read_text())
    config["resources"][0]["resources"].append("persistentvolumes")
    staging.encryption_config.write_text(yaml.safe_dump(config))
    staging.restart()
    day = Day(staging, day.space)
    same, changed = (day.find_volume(day.add_claim(name)) for name in ("same", "changed"))
    day.begin()
    start_deletion(day, same, changed)
    day.patch(changed, spec=RETAIN)

    report = day.plan().apply()

    assert "no rescue is safe" in find(report.left, changed).detail
    assert [is_dying(day, found) for found in (same, changed)] == [False, True]
    assert day.read(changed)["spec"].items() >= RETAIN.items()
    day.backup = day.plane.backup(day.backup.with_suffix(".later.db"))
    assert "needs an older backup" in find(day.plan(object=f"pv/{day.space}-changed").steps, changed).detail


def test_the_dying_successor_of_a_claim_is_not_rescued_and_its_pod_is_named(day):
    claim = day.add_claim("data", day.add_volume("old", "Retain"))
    day.begin()
    day.delete(claim)
    pod = hold(day, day.add_claim("data", day.add_volume("new")))
    start_deletion(day, claim)

    detail = find(day.plan(object=f"pvc/{day.space}/data", timeout=0).apply().left, claim).detail

    assert ("held by the pod db" in detail, "etcd" in detail, is_dying(day, claim)) == (True, False, True)
    day.delete(pod)
    assert day.plan().apply().ok
    assert day.read(claim)["spec"]["volumeName"] == f"{day.space}-old"


@pytest.mark.slow
def test_a_replaced_node_gets_its_labels_and_taints_and_keeps_its_identity(day):
    def register(number, metadata=None, **spec):
        identity = {"podCIDR": f"10.9.{number}.0/24", "providerID": f"example://{number}"}
        return day.create(make.manifest("v1", "Node", "replaced", metadata, spec=identity | spec))

    taint = {"key": "dedicated", "value": "db", "effect": "NoSchedule"}
    zone = "topology.kubernetes.io/zone"
    old = register(1, {"labels": {"pool": "db", zone: "a"}}, taints=[taint])
    day.begin()
    day.delete(old)
    new = register(2, {"labels": {zone: "b"}})

    assert day.plan(object="node/replaced").apply().ok

    live = day.read(new)
    assert (live["metadata"]["uid"], live["metadata"]["labels"]) == (new["metadata"]["uid"], {"pool": "db", zone: "b"})
    assert taint in live["spec"]["taints"]
    assert live["spec"] | {"taints": []} == new["spec"] | {"taints": []}
    day.delete(new)
    assert day.plan(object="node/replaced").apply().ok
    assert day.read(old)["spec"]["podCIDR"] == old["spec"]["podCIDR"]
    day.delete(old)


def test_no_advice_deletes_a_node_whose_update_is_refused(day, monkeypatch):
    node, send = day.create(make.manifest("v1", "Node", "refusing")), Api.send
    day.begin()
    day.patch(node, metadata={"labels": {"pool": "bad"}})

    def spoil(api, method, ref, body=None, **options):
        if method == "PUT":
            body["metadata"]["labels"] = {"pool": "not valid"}
        return send(api, method, ref, body, **options)

    monkeypatch.setattr(Api, "send", spoil)
    [left] = day.plan(object="node/refusing").apply().left

    assert ("Keep the Node" in left.detail, "kubectl delete" in left.detail) == (True, False)
    day.delete(node)


@pytest.mark.slow
def test_after_a_reinstall_the_advice_leads_to_the_old_data(day):
    claim = day.add_claim("data", day.add_volume("old", "Retain"))
    day.begin()
    day.delete(claim)
    day.add_claim("data", day.add_volume("new"))

    assert f"{day.space}-old has the old data" in find(day.plan().apply().left, claim).detail
    day.delete(claim)
    assert day.plan().apply().ok
    assert day.read(claim)["spec"]["volumeName"] == f"{day.space}-old"


def test_jobs_and_owned_pods_are_written_only_if_they_are_named(day):
    job, primary = day.start_job("invoices"), day.add_pod("primary", day.settings)
    gone = [day.add_pod("retired", day.settings), day.add_pod("once", restart="Never"), day.add_pod("bare")]
    day.begin()
    day.finish_job(job)
    day.patch(primary, metadata={"labels": {"role": "replica"}})
    day.add_pod("added", day.settings)
    for pod in gone:
        day.delete(pod)

    for choice in ({}, {"kind": "cm,jobs,pods"}):
        plan = day.plan(delete_created=True, **choice)
        assert (list_writes(plan), plan.ok) == ({"app", "bare"}, True)
    assert "pods: 3 objects" in str(plan)
    assert "managed by" not in str(plan)
    for choice in ({"object": f"job/{day.space}/invoices"}, {"exact_key": f"/registry/jobs/{day.space}/invoices"}):
        assert list_writes(day.plan(**choice)) == {"invoices"}
    [worker] = (step for step in plan.steps if step.detail == "managed by a Job")
    wait_until(lambda: not day.api.has(f"/api/v1/namespaces/{day.space}/pods/{worker.name}"))
    assert not day.plan(exact_key=worker.key).ok


@pytest.mark.slow
def test_a_definition_comes_with_the_command_that_lists_its_other_objects(day):
    definition, database = add_database(day)
    day.create(make.manifest(database["apiVersion"], "Database", "default/theirs"))
    day.begin()
    day.delete(definition)

    [warning] = day.plan().warnings

    assert "default/theirs" in follow(warning).stdout


def test_put_back_advises_a_revert_that_keeps_the_uid(day):
    day.begin()
    day.delete(day.settings)
    new = day.create(make.config_map(f"{day.space}/app", "bad"))
    key = f"/registry/configmaps/{day.space}/app"
    warnings = dcos_etcd.plan_put_back(day.backup, exact_key=key, **day.plane.etcd.access).warnings
    [advice] = (warning for warning in warnings if "present UID" in warning)

    assert follow(advice, "--yes", *day.plane.flags).returncode == 0

    live = day.read(new)
    assert (live["metadata"]["uid"], live["data"]) == (new["metadata"]["uid"], day.settings["data"])


def test_each_selector_is_checked(day):
    day.begin()
    day.create(make.namespace("imported"))
    day.create(make.config_map("imported/new"))

    namespace, kind = day.plan(namespace=[day.space, "typo"], kind="cm,svc").warnings

    assert ("typo" in namespace, "svc" in kind) == (True, True)
    assert day.plan(object=f"cm/{day.space}/app", deleted=True).apply().ok
    assert list_writes(day.plan(prefix="/registry/configmaps/imported/", delete_created=True)) == {"new"}


def test_a_name_that_fits_in_several_namespaces_lifts_no_guard(day):
    other = Day(day.plane, f"{day.space}-other")
    sets = {home: home.add_set("twice") for home in (day, other)}
    day.begin()
    for home, found in sets.items():
        home.scale_up(found)

    def list_scaled(**choice):
        return [step.namespace for step in day.plan(**choice).steps if step.action == "update"]

    assert list_scaled(kind="sts", name="twice", namespace=None) == []
    assert list_scaled(object=["sts/twice", f"sts/{day.space}/twice"]) == [day.space]
    assert list_scaled(kind="sts", name="twice") == [day.space]


def test_a_deleted_owner_brings_its_claims(day):
    (_, database), stateful_set = add_database(day), day.add_set("db")
    day.patch(stateful_set, spec={"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}})
    direct = day.add_claim("data-db-0", day.add_volume("direct", "Retain"), stateful_set)
    indirect = day.add_claim("wal", day.add_volume("indirect", "Retain"), day.add_map("between", database))
    unrelated = day.add_claim("unrelated")
    day.begin()
    for found in (database, stateful_set, unrelated):
        day.delete(found)
    wait_until(lambda: not day.has(direct) and not day.has(indirect))
    day.delete(day.find_volume(indirect))

    [warning] = day.plan(exact_key=f"/registry/statefulsets/{day.space}/db").warnings
    assert "data-db-0" in follow(warning, "--dry-run").stdout
    assert day.plan(object=[f"sts/{day.space}/db", f"databases.{day.space}.example/{day.space}/db"]).apply().ok
    assert [day.read(claim)["status"]["phase"] for claim in (direct, indirect)] == ["Bound", "Bound"]
    assert not day.has(unrelated)


def test_a_disk_that_was_imported_again_gets_no_second_volume(day):
    def import_disk(volume, name):
        twin = make.volume(f"{day.space}-{name}", day.space)
        twin["spec"]["csi"] = volume["spec"]["csi"] | {"fsType": "ext4"}
        return day.create(twin)

    moved, shared = day.add_volume("moved", "Retain"), day.add_volume("shared", "Retain")
    claims = [day.add_claim("moved", moved), day.add_claim("shared", shared)]
    import_disk(shared, "reader")
    day.begin()
    for claim in claims:
        day.delete_storage(claim)
    imported = import_disk(moved, "imported")

    left = day.plan().apply().left

    assert (day.has(moved), day.has(shared)) == (False, True)
    assert [f"belongs to the volume {day.space}-imported" in step.detail for step in left] == [True, True]
    day.add_claim("moved", imported)
    assert "delete this PVC" not in find(day.plan().steps, claims[0]).detail


def test_a_claim_returns_twice_from_one_backup(day):
    claim = day.add_claim("data", day.add_volume("disk", "Retain"))
    day.begin()

    for _ in range(2):
        day.delete(claim)
        assert day.plan().apply().ok
        assert day.find_volume(claim)["spec"]["claimRef"]["uid"] == day.read(claim)["metadata"]["uid"]


def test_a_claim_template_with_a_recreated_owner_gets_a_warning(day):
    owner = day.add_map("owner")
    metadata = {"name": "data", "ownerReferences": day.add_map("owned", owner)["metadata"]["ownerReferences"]}
    templates = [{"metadata": metadata, "spec": make.claim_spec(day.space)}]
    found = day.create(
        make.workload("StatefulSet", f"{day.space}/db", replicas=0, volumeClaimTemplates=templates), owner
    )
    day.begin()
    assert day.plan().warnings == ()
    day.delete(owner)
    wait_until(lambda: not day.has(found))

    [warning] = day.plan().warnings

    assert f"DELETE EACH NEW PVC of the StatefulSet {day.space}/db" in warning


def test_a_named_job_that_is_never_written_gets_a_next_step(day):
    finished = day.start_job("migrate")
    template = {"spec": {"template": {"spec": finished["spec"]["template"]["spec"]}}}
    spec = {"schedule": "@daily", "suspend": True, "jobTemplate": template}
    owner = day.create(make.manifest("batch/v1", "CronJob", f"{day.space}/bill", spec=spec))
    scheduled = day.create(make.manifest("batch/v1", "Job", f"{day.space}/bill-1", **template), owner)
    day.patch(finished, spec={"ttlSecondsAfterFinished": None, "activeDeadlineSeconds": 1})
    day.plane.kubectl("wait", "job/migrate", "-n", day.space, "--for=condition=Failed", "--timeout=2m")
    day.begin()
    day.delete(finished)
    day.delete(scheduled)

    report = day.plan(kind="job", name=["migrate", "bill-1"]).apply()

    assert "apply its manifest" in find(report.left, finished).detail
    day.plane.kubectl(*shlex.split(find(report.left, scheduled).detail.split("`")[1])[1:])
    assert day.has(scheduled)


def test_no_repetition_is_advised_if_it_cannot_help(day):
    release = make.manifest("v1", "Secret", f"{day.space}/sh.helm.release.v1.app.v1", type="helm.sh/release.v1")
    release["metadata"]["labels"] = {"owner": "helm", "name": "app", "status": "deployed"}
    day.create(release)
    claim = day.add_claim("data")
    day.begin()
    day.patch(release, metadata={"labels": {"status": "superseded"}})

    report = day.plan().apply()

    assert (report.ok, "to finish" in str(report)) == (False, False)
    day.delete_storage(claim)
    assert "to finish" in str(day.plan().apply())


def test_selectors_that_contradict_each_other_are_named(day):
    day.begin()

    with pytest.raises(dcos_etcd.ObjectNotFoundError, match="must match both"):
        day.plan(object=f"cm/{day.space}/app", namespace="default")
