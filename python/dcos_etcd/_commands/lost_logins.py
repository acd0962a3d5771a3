"""Names the etcd users and roles that have been deleted, for `log` and `revert`."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from dcos_etcd._base.output.commands import PROGRAM, Command, Need, identity_flags, path_word
from dcos_etcd._base.output.formats import escape_line, list_some

if TYPE_CHECKING:
    from dcos_etcd._core_types import Logins


def warn_about_lost(earlier: Logins, later: Logins, flags: Iterable[str | Need]) -> list[str]:
    """Return a warning if `later` lacks users or roles. `flags` are the words for `diff` after the first path."""
    parts = [
        f"the {kind if len(names) == 1 else f'{kind}s'} {escape_line(list_some(names))}"
        for kind, names in _find_lost(earlier, later).items()
        if names
    ]
    if not parts:
        return []
    command = Command(PROGRAM, "diff", path_word(earlier["path"]), *flags)
    warning = (
        f"{escape_line(later['path'])} lacks {' and '.join(parts)} of an earlier backup. revert does not recreate "
        f"users and roles, so add them with etcdctl. This shows their permissions: {command}"
    )
    return [warning]


def compare_backups(backups: Sequence[Logins], key_files: Iterable[str]) -> list[str]:
    """Compare the last backup with the newest of those that have the most users and roles which it lacks."""
    if not backups:
        return []
    last = backups[-1]
    earlier = max(reversed(backups), key=lambda backup: sum(map(len, _find_lost(backup, last).values())))
    return warn_about_lost(earlier, last, [path_word(last["path"]), *identity_flags(key_files)])


def _find_lost(earlier: Logins, later: Logins) -> dict[str, list[str]]:
    return {
        "user": sorted(set(earlier["users"]) - set(later["users"])),
        "role": sorted(set(earlier["roles"]) - set(later["roles"])),
    }
