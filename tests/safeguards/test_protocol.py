"""A coordinator works only with agents of its own protocol, and never takes another one for lost."""

import hashlib
import re
from dataclasses import fields, is_dataclass
from typing import get_args, get_origin, get_type_hints

import dcos_etcd
from dcos_etcd._cluster.fleet.wire import PROTOCOL
from support.faults.agent_calls import answering, kill_at
from support.signatures import SIGNATURES

FINGERPRINTS = {2: "7fe583e4844e8759", 3: "77c0ec497a6a9866"}
"""The calls and their types in each protocol. Never change the fingerprint of a released one."""


def describe(kind):
    """Returns the shape of a type on the wire. The names of classes and the order of fields are no part of it."""
    if is_dataclass(kind) or hasattr(kind, "_fields"):
        names = [field.name for field in fields(kind)] if is_dataclass(kind) else kind._fields
        hints = get_type_hints(kind)
        return {name: describe(hints[name]) for name in sorted(names)}
    if isinstance(kind, type) and not get_origin(kind):
        return kind.__name__
    return [describe(argument) for argument in get_args(kind)] or repr(kind)


def test_a_changed_call_needs_a_new_number():
    calls = sorted(f"{call.name} {name} {describe(kind)}" for call in SIGNATURES for name, kind in call.types.items())
    fingerprint = hashlib.sha256("\n".join([*sorted(call.name for call in SIGNATURES), *calls]).encode()).hexdigest()

    assert FINGERPRINTS[PROTOCOL] == fingerprint[:16], "a call has changed: raise PROTOCOL, and add its fingerprint"


def test_all_hosts_with_another_protocol_are_named_and_none_is_to_be_skipped(site):
    def refuse(plan):
        named = "b: it has dcos-etcdctl 0.7.0. c: it has dcos-etcdctl 0.7.0. "
        with answering("hello", ["b", "c"], protocol=1, version="0.7.0"), site.refuses(named) as failure:
            plan()
        assert ("Name an image" in str(failure.value), "without" in str(failure.value)) == (True, False)

    refuse(site.plan)
    refuse(site.plan().apply)
    refuse(site.plan_replacement)
    kill_at("stop", site.plan())
    refuse(site.plan_resume)
    refuse(site.plan_undo)


def test_a_diagnosis_reports_such_a_host_and_examines_the_others(site):
    with answering("hello", ["c"], protocol=1, version="0.7.0"):
        diagnosis = dcos_etcd.diagnose_all_members(containers=site.containers)

    assert "it has dcos-etcdctl 0.7.0" in str(diagnosis)
    assert not re.search("replace-member|--without", str(diagnosis))
