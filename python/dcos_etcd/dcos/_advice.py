"""Repair steps for the masters of a DC/OS cluster.

In the steps, a line that begins with two spaces contains commands. They are joined with `&&`, so nothing runs after a
failure. Each diagnosis uses new file names, so that the steps never restore the backup of an earlier repair.

If the data directory of a master is missing, DC/OS removes its member and adds it again before it starts etcd
(`join_cluster` in `packages/etcd/extra/etcd_discovery` of DC/OS). This only works if the other masters have a quorum.
A data directory that is a mount point always exists. There DC/OS does the same if `initial-state` is missing.
"""

from collections.abc import Iterable
from dataclasses import replace
from urllib.parse import urlsplit

from dcos_etcd import _core
from dcos_etcd._base.output.commands import (
    PROGRAM,
    USER_FLAGS,
    Command,
    Need,
    UserFlags,
    format_steps,
    quote,
    using,
)
from dcos_etcd._commands.diagnose import Repair
from dcos_etcd._machine.dcos.local_master import UNIT, LocalMaster
from dcos_etcd.models import Diagnosis, EndpointFacts, Finding

START_COMMAND = f"systemctl start {UNIT}"

# Without a quorum, etcd never gets ready, so a start that waits would hang on the first master.
_START_ALL_COMMAND = f"systemctl start --no-block {UNIT}"

_BUMP_FLAGS = f"--bump-revision {_core.USUAL_BUMP} --mark-compacted"

DIAGNOSE_AS_ROOT_STEPS = """\
Run this diagnosis as root:
  dcos-etcdctl diagnostic"""

_START_STEPS = f"""\
Start etcd on every master that does not answer. Start a master without data only while most masters run with theirs. \
If etcd stops again, its log says why (journalctl -u {UNIT}):
  {_START_ALL_COMMAND}"""


def adapt_advice(master: LocalMaster, diagnosis: Diagnosis, finding: Finding, repair: Repair) -> Finding:
    """Replace the advice of a finding of the Rust core by steps for DC/OS.

    Commands for etcdctl are kept, and get the endpoints and certificates of the masters.
    """
    user = USER_FLAGS.get()._replace(endpoints=_live_endpoints(diagnosis), login=_login(master))
    with using(user):
        return replace(finding, advice=_adapt(master, diagnosis, finding, repair))


def _adapt(master: LocalMaster, diagnosis: Diagnosis, finding: Finding, repair: Repair) -> str:
    advice = format_steps(repair.steps)
    if finding.id == "quorum-lost":
        advice = _quorum_steps(master, diagnosis, repair.member_id)
    elif finding.id in ("member-unreachable", "expected-member-missing"):
        advice = f"{_START_STEPS}\nDC/OS adds a master to the cluster if its etcd starts without data."
        if repair.action in ("add", "replace"):
            advice += (
                " Only if the log says that the data is damaged, or that the member was removed, replace the data:\n"
                + replace_commands(master)
            )
    elif finding.id == "member-unstarted":
        advice = _unstarted_steps(master, diagnosis, repair)
    elif finding.id == "key-space-mismatch" and repair.action == "replace":
        wrong = next(facts.endpoint for facts in diagnosis.endpoints if facts.member_id == repair.member_id)
        advice = (
            f"Most masters agree, so {wrong} is wrong. Run on this master, to replace its data by the data of the "
            f"others:\n{replace_commands(master)}"
        )
    elif finding.id == "key-space-mismatch" and repair.action == "restore":
        advice = f"The correct data is unknown. {choice_steps(master, diagnosis.endpoints)}"
    elif finding.id == "duplicate-member-id":
        advice = (
            "One of these masters uses a copy of the other one's data. Run on the master with the copy, to replace its "
            f"data by the data of the others:\n{replace_commands(master)}"
        )
    return advice


def diagnose_command(masters: Iterable[str]) -> str:
    """Return the command that diagnoses the masters with these addresses, and uses no other list of masters."""
    return f"  {Command(PROGRAM, 'diagnostic', '--masters', ','.join(masters))}"


def recover_commands(*alternatives: list[str]) -> str:
    """Return a sentence and the `recover` commands, one for each list of arguments. They change nothing."""
    commands = "".join(f"\n  {Command(PROGRAM, 'recover', *arguments, Need.MEMBERS)}" for arguments in alternatives)
    return f"'recover' needs SSH to all masters, and only prints its plan until you add --yes:{commands}"


def open_steps() -> str:
    """Return the end of a sentence, and steps for a cluster in which the operator must find the data."""
    return (
        "recover the cluster from the disk of a HOST that still has the data, or else from a BACKUP. "
        f"{recover_commands(['--from-member', 'HOST'], ['BACKUP'])}\n"
        "Without SSH, stop etcd, and run 'dcos-etcdctl restore' with the same data on every master."
    )


def replace_commands(master: LocalMaster) -> str:
    """Return commands that give a master the data of the other masters. The old data directory is kept."""
    data_dir, stamp = master.data_dir, _core.now_stamp()
    move = str(Command("mv", str(data_dir), f"{data_dir}.old-{stamp}"))
    if is_mounted(master):
        kept = str(data_dir / f"data.old-{stamp}")
        move = f"{Command('mkdir', '-m', '700', kept)} && {Command('mv', str(data_dir / 'member'), kept)}"
    return f"  systemctl stop {UNIT} && {move} && {join_command(master)}"


def join_command(master: LocalMaster) -> str:
    """Return the command that starts etcd on a master without data, so that DC/OS adds it to the cluster."""
    return f"rm -f {quote(master.initial_state_path)} && {START_COMMAND}" if is_mounted(master) else START_COMMAND


def is_mounted(master: LocalMaster) -> bool:
    """Return whether the data directory is a mount point. The advice assumes the same for the other masters."""
    return _core.is_mount_point(str(master.data_dir))


def rejoin_steps(diagnosis: Diagnosis, cluster_id: str, outsider: str) -> str:
    """Return steps for a master that is not in the cluster with this id, which has most masters."""
    members = [facts for facts in diagnosis.endpoints if facts.cluster_id == cluster_id]
    is_bumped = any((facts.revision or 0) > _core.USUAL_BUMP for facts in members)
    source = next((urlsplit(facts.endpoint).hostname for facts in members), None) or "HOST"
    restore = f"dcos-etcdctl restore ARCHIVE {_BUMP_FLAGS}" if is_bumped else "dcos-etcdctl restore ARCHIVE"
    steps = (
        "If a backup was restored, this master was skipped or got another one. If 'recover' was interrupted, run it "
        "with --resume. Otherwise stop the programs that write to etcd, and give all masters the data of the others. "
        f"{recover_commands(['--from-member', source])}\n"
        "Without SSH, run on this master, with the ARCHIVE of the other masters. If they were restored with other "
        f"flags, use exactly those:\n  systemctl stop {UNIT} && {restore} && {START_COMMAND}"
    )
    return steps if is_bumped else f"{_empty_cluster_steps(outsider)}\n{steps}"


def _unstarted_steps(master: LocalMaster, diagnosis: Diagnosis, repair: Repair) -> str:
    if repair.action == "rescue":
        return f"{_empty_cluster_steps(_member_host(diagnosis, repair.member_id))}\nOtherwise: {_START_STEPS}"
    advice = _START_STEPS
    if repair.action == "remove":
        remove = Command("etcdctl", "member", "remove", str(repair.member_id), Need.ENDPOINTS, Need.LOGIN)
        advice += (
            f"\nOnly if {master.data_dir}/member is missing there, and etcd does not start, remove the member. "
            f"DC/OS then adds it again:\n  {remove}"
        )
        if is_mounted(master):
            advice += f"\nFor that, also run on that master:\n  {join_command(master)}"
    return advice


def _empty_cluster_steps(survivor: str) -> str:
    return (
        "If most masters were started without their data, they have formed a new, empty cluster. Then do not start "
        f"etcd on {survivor}, because it has the only data. Give this data to all masters. "
        f"{recover_commands(['--from-member', survivor])}\n"
        "Without SSH, stop etcd on all masters, and restore them from its data or from a backup."
    )


def choice_steps(master: LocalMaster, endpoints: Iterable[EndpointFacts]) -> str:
    """Return steps that save the keys of each master, and restore the correct ones on all masters."""
    name = f"/root/etcd-repair-{_core.now_stamp()}"
    backups = " && ".join(
        _backup_command(master, f"{name}-{number}.tar.gz", facts.endpoint)
        for number, facts in enumerate((facts for facts in endpoints if facts.reachable), 1)
    )
    save = f"Stop all programs that write to etcd, and save the keys of each master:\n  {backups}\n" if backups else ""
    return (
        f"{save}Choose the backup with the correct keys ('dcos-etcdctl diff' compares two backups), rename it to "
        f"{name}.tar.gz, and restore it on all masters. {recover_commands([f'{name}.tar.gz'])}\n"
        f"Without SSH, copy it to every master, and run on each of them:\n{_restore_steps(f'{name}.tar.gz')}"
    )


def _quorum_steps(master: LocalMaster, diagnosis: Diagnosis, survivor_id: str | None) -> str:
    start = f"""\
{_START_STEPS}
The cluster works again, with all its data, as soon as most masters run it. Do not remove or add a member now: the \
command times out, but etcd carries it out later and then removes a healthy member for good.
Only if the data of most masters is lost for good,"""
    if survivor_id is None:
        return f"{start} {open_steps()} No master that answers is known to have the data."
    archive = f"/root/etcd-rescue-{_core.now_stamp()}.tar.gz"
    survivor = _member_host(diagnosis, survivor_id)
    endpoint = next(
        facts.endpoint for facts in diagnosis.endpoints if facts.reachable and facts.member_id == survivor_id
    )
    return f"""\
{start} create a new cluster from the data of {survivor}. It lacks the last writes if this master lagged behind. \
{recover_commands(["--from-member", survivor])}
Without SSH, take a backup. Do not stop or restart its etcd before, because it would not answer again:
  {_backup_command(master, archive, endpoint)}
Copy the archive to every master, and run on each of them:
{_restore_steps(archive)}"""


def _member_host(diagnosis: Diagnosis, member_id: str | None) -> str:
    """Return the address of a member's master, or a placeholder. Peer URLs are not trusted in a command."""
    urls = [url for member in diagnosis.members if member.id == member_id for url in member.peer_urls]
    hosts = (urlsplit(facts.endpoint).hostname for facts in diagnosis.endpoints if facts.given)
    return next((host for host in hosts if host and any(urlsplit(url).hostname == host for url in urls)), "HOST")


def _restore_steps(archive: str) -> str:
    return f"""\
  systemctl stop {UNIT} && dcos-etcdctl restore {archive} {_BUMP_FLAGS}
If a restore names a higher --bump-revision, repeat it with that value on all masters. When all masters are \
restored, run on each of them:
  {_START_ALL_COMMAND}"""


def _live_endpoints(diagnosis: Diagnosis) -> str:
    return ",".join(facts.endpoint for facts in diagnosis.endpoints if facts.reachable)


def _backup_command(master: LocalMaster, archive: str, endpoint: str) -> str:
    with using(UserFlags(login=_login(master))):
        return str(Command(PROGRAM, "backup", archive, "--endpoints", endpoint, Need.LOGIN))


def _login(master: LocalMaster) -> dict[str, str]:
    tls = master.tls
    return {"cacert": str(tls.cacert), "cert": str(tls.cert), "key": str(tls.key)} if tls else {}
