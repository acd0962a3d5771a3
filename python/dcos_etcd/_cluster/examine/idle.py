"""Recognizes a member whose files stay as they are, so that a plan needs to read them only once."""

from collections.abc import Callable

from dcos_etcd._machine.platforms.registry import find_service
from dcos_etcd.exceptions import EtcdError
lazy from dcos_etcd._cluster.examine.survey import Survey
lazy from dcos_etcd._machine.journal import Journal
lazy from dcos_etcd.models import MemberSetup


def is_idle(setup: MemberSetup) -> bool:
    """Return whether it is known that no process has the database open, and that no manager is about to start etcd."""
    service = find_service(setup)
    try:
        return not service.is_started() and not service.list_users()
    except EtcdError, OSError:
        return False


class LastSurvey:
    """The last survey of an idle member. It holds until one of the member's files changes."""

    def __init__(self) -> None:
        self._last: tuple[object, Survey] | None = None

    def renew(self, setup: MemberSetup, journal: Journal | None, take: Callable[[], Survey]) -> Survey:
        """Return the last survey if it still holds, or else the one that `take` returns."""
        # The stamp comes first, so that a change during the survey outdates it.
        stamp = _stamp_files(setup)
        state = (setup, journal, stamp)
        if self._last is not None and self._last[0] == state and is_idle(setup):
            return self._last[1]
        survey = take()
        is_reusable = stamp and not (survey.is_started or survey.status.answers)
        self._last = (state, survey) if is_reusable else None
        return survey


def _stamp_files(setup: MemberSetup) -> dict[str, tuple[int, int, int]]:
    """Return the inode, the size and the time of change of the member's files, or nothing if they can't be listed."""
    directories = (setup.data_dir / "member/snap", setup.wal_dir or setup.data_dir / "member/wal")
    try:
        files = {str(path): path.stat() for directory in directories for path in directory.iterdir()}
    except OSError:
        return {}
    return {path: (status.st_ino, status.st_size, status.st_ctime_ns) for path, status in files.items()}
