"""The command `dcos-etcdctl diagnostic`: checks the health of a cluster."""

import argparse
import os
from dataclasses import replace
from typing import Any

import dcos_etcd
from dcos_etcd._base.output.commands import using
from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd._calls.arguments import to_list
from dcos_etcd._calls.options import Hosts
from dcos_etcd._cluster.diagnose.doubts import read_doubts, require_certainty
from dcos_etcd.cli._local_member import complete_connection, find_examined, is_chosen
from dcos_etcd.cli._output import DONE, FAILED, UsageError, print_json, print_quiet_failure, print_stderr
from dcos_etcd.cli._parsing import shared
from dcos_etcd.cli._parsing.connection import given_connection_flags, read_connection, read_user_flags
from dcos_etcd.cli._parsing.ignored import accept_always_on
from dcos_etcd.cli._parsing.master import add_master_flags, read_master_flags
from dcos_etcd.cli._parsing.options import add_container_flags, add_options
from dcos_etcd.cli._parsing.spec import Spec
from dcos_etcd.cli._report import print_report, write_html
from dcos_etcd.cli._risks import add_accept_flag
from dcos_etcd.models import Diagnosis, EndpointFacts, Finding, MemberSetup
from dcos_etcd.models.advice import join
from dcos_etcd.models.diagnosis import FOLLOW_FIRST
lazy from dcos_etcd import dcos
lazy from dcos_etcd._cluster.diagnose.all_members import diagnose_all_members
lazy from dcos_etcd._cluster.diagnose.member import add_finding, describe_unexamined, examine
lazy from dcos_etcd.cli._members import show_progress


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--expect",
        metavar="MEMBER,...",
        action="append",
        default=[],
        help="members that the cluster should have, as names, ids, IPs or peer URLs; can be repeated",
    )
    parser.add_argument(
        "--data-dir",
        metavar="DIR",
        help="examine the member in this volume of a container; ETCD_* variables add its settings",
    )
    add_accept_flag(parser)
    # `--cluster` is ignored: a diagnosis always asks all members, like `etcdctl endpoint health --cluster`.
    accept_always_on(parser, "--cluster")
    shared.add_html_flag(parser)
    shared.add_output_flags(parser, "table", "json")
    shared.add_cluster_flags(parser)
    add_master_flags(parser, "--expect or cluster flags", with_masters_flag=True)
    group = parser.add_argument_group("flags for all members")
    add = group.add_argument
    add("--all-members", action="store_true", help="examine every member over SSH, and print the next step")
    shared.add_hosts_flag(add)
    add("--without", action="append", default=[], metavar="NAME,...", help="members that are gone for good")
    add_options(group, Hosts)
    add_container_flags(parser)


def _run(flags: argparse.Namespace) -> int:
    connection, flags.accept = read_connection(flags, os.environ), read_doubts(flags.accept)
    given_flags = (
        given_connection_flags(connection) + ["--expect"] * bool(flags.expect) + ["--data-dir"] * bool(flags.data_dir)
    )
    remote: dict[str, Any] = {"hosts": ",".join(flags.hosts) or None, "without": ",".join(flags.without)}
    remote |= {name: getattr(flags, name) for name in ("unit", "ssh", "remote_command")}
    if containers := shared.read_container_flags(flags):
        flags.all_members = True
        remote |= containers | {"client_tls": shared.read_client_files(flags)}
    if not flags.all_members and (given := [name for name, value in remote.items() if value and name != "unit"]):
        raise UsageError(f"--{given[0].replace('_', '-')} needs --all-members")
    if flags.data_dir and (flags.all_members or flags.expect):
        raise UsageError(f"--data-dir cannot be used with {'--expect' if flags.expect else '--all-members'}")
    if flags.data_dir and flags.unit:
        raise UsageError("--data-dir cannot be used with --unit")
    master = None if flags.all_members or flags.unit else read_master_flags(flags, given_flags)
    dcos_fields = {}
    if flags.all_members:
        diagnosis = _diagnose_all(flags, connection, remote)
        report = diagnosis._printable()
    elif master is None:
        diagnosis = _diagnose_here(flags, connection)
        report = diagnosis._printable()
    else:
        timeouts = {name: connection[name] for name in ("dial_timeout", "command_timeout")}
        found = dcos.diagnostic(accept=flags.accept, **timeouts, **master)
        diagnosis, report = found.diagnosis, found._printable()
        dcos_fields = {"masters": found.masters, "masters_source": found.masters_source, "local": found.local}
    if flags.write_out == "json":
        print_json(diagnosis_json(diagnosis) | to_json_value(dcos_fields))
    else:
        print_report(report)
    if not diagnosis.healthy:
        cause = diagnosis.findings[0]
        print_quiet_failure(f"{cause.message} [{cause.id}]")
    if flags.html is not None:
        write_html(flags.html, report, dry_run=flags.dry_run)
    return DONE if diagnosis.healthy else FAILED


def _diagnose_here(flags: argparse.Namespace, connection: dict[str, Any]) -> Diagnosis:
    if flags.unit and not hasattr(flags, "endpoints"):
        # An inherited variable can name the other cluster of this machine.
        connection = {name: value for name, value in connection.items() if name != "endpoints"}
    is_named = bool(flags.data_dir or flags.unit)
    completed = connection if is_named else complete_connection(connection, must_find=False)
    found = find_examined(connection, completed, flags.data_dir, flags.unit)
    if isinstance(found, MemberSetup) and (is_named or not is_chosen(found, completed)):
        found = replace(found, tls=connection["tls"] or found.tls)
        completed = completed | {"endpoints": connection.get("endpoints", [found.client_url]), "tls": found.tls}
    with using(read_user_flags(flags, None if completed == connection else completed)):
        if isinstance(found, MemberSetup):
            access = {name: completed[name] for name in ("user", "dial_timeout", "command_timeout")}
            endpoints, expected = connection.get("endpoints", ()), to_list(",".join(flags.expect))
            return require_certainty(examine(found, access, endpoints, expected, is_named=is_named), flags.accept)
        diagnosis = dcos_etcd.diagnose(expected_members=",".join(flags.expect), accept=flags.accept, **completed)
    if found is None:
        return diagnosis
    if any(facts.reachable for facts in diagnosis.endpoints):
        return add_finding(diagnosis, describe_unexamined(found.message, "Remove this cause, and run this again."))
    cause = Finding(
        id="settings-unreadable",
        severity="critical",
        message="the settings of the etcd on this machine can't be read",
        evidence=found.message,
        steps=join("Remove this cause, and run this diagnosis again. The other members may still serve."),
    )
    return replace(
        diagnosis,
        findings=(
            cause,
            *(replace(finding, steps=join(FOLLOW_FIRST)) for finding in diagnosis.findings),
        ),
    )


def _diagnose_all(flags: argparse.Namespace, connection: dict[str, Any], remote: dict[str, Any]) -> Diagnosis:
    for name in ("endpoints", "expect", "masters", "root"):
        if getattr(flags, name, None) and f"ETCDCTL_{name.upper()}" not in os.environ:
            chooser = next(iter(shared.read_container_flags(flags)), "all-members")
            raise UsageError(f"--{name} cannot be used with --{chooser}", "leave one of them out")
    access = {name: connection[name] for name in ("user", "dial_timeout", "command_timeout")}
    with show_progress(flags) as show:
        diagnosis = diagnose_all_members(**remote, **access, accept=flags.accept, progress=show)
    if "endpoints" in connection and any(finding.id == "second-etcd" for finding in diagnosis.findings):
        ignored = "--all-members ignores ETCDCTL_ENDPOINTS, and these machines have two clusters"
        print_stderr("warning", f"{ignored}; choose the cluster with --unit")
    return diagnosis


def diagnosis_json(diagnosis: Diagnosis) -> dict[str, Any]:
    """Build the JSON document of a diagnosis. It begins with the same fields as `etcdctl member list -w json`."""
    return {
        "header": diagnosis.header._to_etcd_json() if diagnosis.header else None,
        "members": [member._to_etcd_json() for member in diagnosis.members],
        "endpoints": [_endpoint_json(endpoint) for endpoint in diagnosis.endpoints],
        "findings": [_finding_json(finding) for finding in diagnosis.findings],
        "healthy": diagnosis.healthy,
        "keys_compared": diagnosis.keys_compared,
        "serving": list(diagnosis.serving),
    }


def _finding_json(finding: Finding) -> dict[str, Any]:
    """Only a finding for another machine has the key `host`."""
    return {name: value for name, value in to_json_value(finding).items() if name != "host" or value}


def _endpoint_json(endpoint: EndpointFacts) -> dict[str, Any]:
    """Build the JSON object of an endpoint, with the member id as a number and all ids as hexadecimal text.

    Some JSON readers store numbers as doubles, which can't represent every id. The hexadecimal text is always exact.
    """
    document: dict[str, Any] = to_json_value(endpoint)
    for name in ("member_id", "cluster_id", "leader"):
        document[f"{name}_hex"] = document.pop(name)
    return document | {"member_id": endpoint.member_id and int(endpoint.member_id, 16)}


def _failed_report(error_id: str, message: str) -> dict[str, object]:
    finding = Finding(
        id=error_id,
        severity="critical",
        message="the diagnosis has failed, so the health of the cluster is unknown",
        evidence=message,
        steps=join("Remove the cause of the error, and repeat the command."),
    )
    return {"healthy": False, "keys_compared": False, "findings": [_finding_json(finding)]}


SPEC = Spec(
    _add_args,
    _run,
    has_repository=False,
    ignores_endpoints=None,
    dry_run="print the report, but do not write the file of --html",
    failed_report=_failed_report,
)
