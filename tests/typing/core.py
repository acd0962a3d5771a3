"""Wrong uses of the core's tasks. They are never run. If mypy accepts a line, it fails on the unused `ignore`."""

from dcos_etcd import _core
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._calls.tasks import StartableTask, model_task, run_quietly, run_raw
from dcos_etcd.models import HashKv
from dcos_etcd.models._convert import build_model


def convert_to_wrong_model(access: ClusterAccess) -> None:
    task = _core.request_member_list(access=access)
    run_quietly(HashKv, task)  # type: ignore[misc]
    model_task(HashKv, task)  # type: ignore[misc]
    build_model(HashKv, run_raw(task))  # type: ignore[misc]
    StartableTask(task, bytes.hex)  # type: ignore[arg-type]


def use_wrong_keys(access: ClusterAccess) -> None:
    run_raw(_core.request_status(access=access))["answer"]  # type: ignore[call-overload]
    _core.export_member("data", "target", {"salvage": True})  # type: ignore[typeddict-item]
