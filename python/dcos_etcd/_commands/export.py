"""Writes the data of a restore as a snapshot for other tools."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Unpack

from dcos_etcd import _core
from dcos_etcd._base.paths import resolve_path
from dcos_etcd._calls.arguments import IdentityFiles, ProgressArgument, StrPath, core_path
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.moments import Revision, Time, choose_moment
from dcos_etcd._calls.options import Encryption, RestoredData
from dcos_etcd._calls.recipients import read_recipients
from dcos_etcd._calls.risks import read_accepted
from dcos_etcd._calls.tasks import StartableTask, make_blocking
from dcos_etcd._commands.restore import data_options
from dcos_etcd.models import ExportReport
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import add_problems

if TYPE_CHECKING:
    from dcos_etcd._core_types import Data, FileOptions


class _Options(RestoredData, Encryption, closed=True): ...


@make_blocking
@takes(_Options)
def export(  # noqa: D417 - `restore` describes the others
    path: StrPath,
    file: StrPath,
    *,
    at: Time = None,
    revision: Revision = None,
    skip_hash_check: bool = False,
    salvage: bool | StrPath = False,
    identity: IdentityFiles = None,
    accept: str | Iterable[str] = (),
    dry_run: bool = False,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> StartableTask[ExportReport]:
    """Write the data that `restore` would give a member as one file, which etcdutl, k3s and others restore.

    >>> report = dcos_etcd.export("monday.tar.gz", "calico.db", prefix="/calico/")
    >>> report.keys
    3

    The file has no alarms and no members. Its revision is raised, because the other tools don't do that by default. It
    gets its name only when it is complete and verified. The arguments that are not listed here are those of `restore`.

    Args:
        path: A snapshot, a repository or a data directory.
        file: The new file or URL, which must not exist. `.zip`, `.gz` and `.zst` pack a snapshot, and `.tar.zst`,
            `.tar.gz` and `.tar` are the archives of `backup`. Any other name gets a plain snapshot with its SHA-256.
        recipients: As in `backup`. The variables count only for a URL, and for a name that ends with `.age`.
        no_encryption: As in `backup`. It also allows the data of an encrypted backup in a bucket as plaintext.
        dry_run: Check the data and the name, and write nothing.
        **options: The shared options.

    Raises:
        ArchiveExistsError: `file` already exists.
        NoDiskSpaceError: The file system has too little free space.
        RiskError: The export has a risk that is not in `accept`.
    """
    moment = choose_moment(at, revision)
    for_core: FileOptions = {
        **data_options(moment, options, salvage, identity),
        "accept": read_accepted(accept),
        "skip_hash_check": skip_hash_check,
        "dry_run": dry_run,
    }
    target = core_path(file)
    # The variables are set for backups, and other tools restore only plain snapshots. So a local name decides.
    uses_variables = target.lower().endswith(f".{_core.ENCRYPTED_EXTENSION}") or _core.is_object_url(target)
    keys, warnings = read_recipients(options, uses_variables=uses_variables)
    no_encryption = options["no_encryption"]
    core_task = _core.export_file(moment.source(path), target, for_core, recipients=keys, no_encryption=no_encryption)

    def build_report(core_report: Data[ExportReport]) -> ExportReport:
        return add_problems(build_model(ExportReport, core_report), warnings)

    note = None if dry_run else f"the file {resolve_path(file)} is complete"
    return StartableTask(core_task, build_report, progress, completion_note=note)
