"""The arguments of `log` that its commands repeat."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

from dcos_etcd._base.model import model
from dcos_etcd._base.output.commands import PROGRAM, Command, Need, flag, identity_flags, path_word
from dcos_etcd._base.output.formats import encode_base64, escape_bytes, format_span, format_time, unescape_bytes

if TYPE_CHECKING:
    from dcos_etcd._core_types import Found

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def to_time(millis: int | None) -> datetime | None:
    return None if millis is None else _EPOCH + timedelta(milliseconds=millis)


@model(kw_only=False)
class Request:
    """What was listed.

    Attributes:
        path: The repository or the backup.
        prefixes: The prefixes and the whole keys that were listed.
        key_files: The files with private keys.
        encryption_config: The file with the keys of Kubernetes.
        has_locked: True if some Kubernetes objects could not be decrypted.
        only_deleted: True if no command may write a key that was not deleted.
        backups: The revision and the Unix time of each backup that dates the changes.
    """

    path: str
    prefixes: list[bytes]
    key_files: list[str]
    encryption_config: str | None
    has_locked: bool
    only_deleted: bool
    backups: list[tuple[int, int]]

    def date(self, found: Found) -> dict[str, Any]:
        """Return the fields with the times of the backups before and after some changes."""
        after = [time * 1000 for revision, time in self.backups if revision < found["first_revision"]]
        before = [time * 1000 for revision, time in self.backups if revision >= found["last_revision"]]
        return {"made_after": to_time(max(after, default=None)), "made_before": to_time(min(before, default=None))}

    def put_back(self, found: Found, *words: str) -> str:
        """Return the `put-back` command for a deletion."""
        return self._command("put-back", ["--deleted", _span(found["first_revision"], found), *words], "--at", found)

    def choose(self, first: int, found: Found, **selection: Any) -> dict[str, Any]:  # noqa: ANN401 - those of plan_revert
        """Return the arguments of `plan_revert` for the revisions from `first` to the last one of `found`."""
        until = None if found["at"] is None else _EPOCH + timedelta(seconds=found["at"])
        span = {"path": self.path, "revisions": (first, found["last_revision"]), "until": until}
        return {**span, "encryption_config": None, "identity": self.key_files or None, **selection}

    def revert(self, arguments: dict[str, Any], found: Found, *more: str) -> str:
        """Return the `revert` command for a result of `choose`."""
        words = ["--revisions", _span(arguments["revisions"][0], found)] if arguments["revisions"] else []
        kind, get = arguments.get("kind"), arguments.get
        words += [f"{kind}/{name}" for name in get("name", ())] or ([kind] if kind else [])
        words += ["--deleted"] * get("deleted", False) + prefix_flags(get("prefix") or ())
        words += key_flags(get("exact_key") or ())
        words += (word for one in get("object", ()) for word in flag("--object", one))
        words += ["--delete-created"] * get("delete_created", False)
        for name, spelling in (
            ("namespace", "-n"),
            ("etcd_prefix", "--etcd-prefix"),
            ("encryption_config", "--encryption-config"),
        ):
            words += flag(spelling, arguments[name]) if get(name) else ()
        return self._command("revert", [*words, *more], "--until", found)

    def _command(self, name: str, words: list[str], time_flag: str, found: Found) -> str:
        """After a restore, revisions repeat. Then a time selects their history."""
        at = [] if found["at"] is None else [time_flag, format_time(_EPOCH + timedelta(seconds=found["at"]))]
        return str(
            Command(
                PROGRAM,
                name,
                path_word(self.path),
                *words,
                *at,
                *identity_flags(self.key_files),
                Need.ENV_FILES,
                Need.CLUSTER,
            )
        )


def _span(first: int, found: Found) -> str:
    return format_span(first, found["last_revision"])


def prefix_flags(prefixes: Iterable[bytes]) -> list[str]:
    return [word for one in prefixes for word in flag("--prefix", _format_prefix(one))]


def key_flags(keys: Iterable[bytes]) -> list[str]:
    return [word for key in keys for word in flag("--exact-key", _format_prefix(key))]


def _format_prefix(prefix: bytes) -> str:
    """Return an argument for `--prefix` or `--exact-key` that has only one meaning."""
    text = escape_bytes(prefix)
    is_literal = text.encode() == prefix and text.isprintable() and unescape_bytes(prefix) is None
    return text if is_literal else encode_base64(prefix)
