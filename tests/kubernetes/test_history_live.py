"""Checks the managers in a history against the commands that were run on a real control plane."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import dcos_etcd
from support.waiting import wait_for_next_second

pytestmark = pytest.mark.slow

NAMESPACE = "history"


def test_each_change_names_its_command_or_nobody(plane, tmp_path: Path) -> None:
    plane.create_namespace(NAMESPACE)
    applied = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "labels": {"by": "apply"}}}
    first = {"op": "add", "path": "/spec/template/spec/containers/0", "value": {"name": "first", "image": "first:1"}}
    containers = "spec.template.spec.containers"
    steps = [
        ("create deployment web --image=web:1 --replicas=0", None, "kubectl-create"),
        ("set image deploy/web web=web:2", f"{containers}[web].image  web:1 -> web:2", "kubectl-set"),
        ("set image deploy/web web=web:3", f"{containers}[web].image  web:2 -> web:3", "kubectl-set"),
        ("scale deploy/web --replicas=1", "spec.replicas  0 -> 1", "kubectl"),
        ("scale deploy/web --replicas=2", "spec.replicas  1 -> 2", "kubectl"),
        ("label deploy/web tier=a", "metadata.labels.tier  (none) -> a", "kubectl-label"),
        ("label deploy/web tier-", "metadata.labels.tier  a -> (none)", None),
        ("apply --server-side --field-manager=gitops -f -", "metadata.labels.by  (none) -> apply", "gitops"),
        (
            f"patch deploy/web --type=json -p {json.dumps([first], separators=',:')}",
            f"{containers}[first]",
            "kubectl-patch",
        ),
        ("delete deploy/web", None, None),
        ("create deployment web --image=web:1 --replicas=0", None, "kubectl-create"),
    ]
    times = []
    for command, *_ in steps:
        # Without recorded times, a second write of a manager is seen only by its later second.
        started = wait_for_next_second() if "web:3" in command else datetime.now(UTC)
        plane.kubectl("-n", NAMESPACE, *command.split(), stdin=json.dumps(applied))
        times.append((started - timedelta(seconds=1), datetime.now(UTC)))

    with dcos_etcd.open(plane.backup(tmp_path / "etcd.db")) as snapshot:
        history = snapshot.kubernetes().history("deploy", "web", namespace=NAMESPACE)

    own = [one for one in history if not (one.fields and one.fields[0].path.startswith("metadata.annotations"))]
    assert [one.action for one in own] == ["created", *["changed"] * 8, "deleted", "recreated"]
    for change, (_, text, manager), (started, ended) in zip(own, steps, times, strict=True):
        assert [str(field)[: len(text)] for field in change.fields] == ([text] if text else [])
        assert change.manager == manager
        assert change.time is None if manager in (None, "kubectl") else started <= change.time <= ended
    assert {one.manager for one in history if one not in own} <= {"kube-controller-manager", None}
