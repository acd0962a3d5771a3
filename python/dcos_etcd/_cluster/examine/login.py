"""Finds out whether the client certificate of a member is that of a user with the role root."""

import re
import warnings
from contextlib import suppress

from dcos_etcd import _core
from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd._calls.tasks import run_quietly
from dcos_etcd._machine.platforms.registry import find_platform
from dcos_etcd.exceptions import AccessDeniedError, EtcdError, SnapshotWarning
from dcos_etcd.models import DataDirInspection, HashKv, MemberSetup
lazy from dcos_etcd._commands import read

_SUBJECT = re.compile(rb"(?:[\x17\x18][\x0d\x0f]\d{12,14}Z){2}\x30([\x00-\x7f]|\x81.|\x82..)", re.DOTALL)
"""In DER: the two times of the validity, and the length of the subject that follows them."""

_COMMON_NAME_ID = b"\x06\x03\x55\x04\x03"
_COMMON_NAME = re.compile(_COMMON_NAME_ID + rb"[\x0c\x13\x14\x16]([\x00-\x7f])")
"""In DER: the id of a common name, the type of its text, and its length."""


def lacks_root(access: ClusterAccess) -> bool:
    """Return whether a running etcd refuses its hash, which only a user with the role root gets."""
    try:
        # etcd checks the user before it rejects the revision, so nothing is hashed.
        run_quietly(HashKv, _core.request_hash_kv(access=access, revision=1 << 62))
    except EtcdError as error:
        return isinstance(error, AccessDeniedError)
    return False


def needs_user(setup: MemberSetup, data: DataDirInspection, access: ClusterAccess | None) -> bool:
    """Return whether a repair needs `--user`. `access` reaches the member, or is `None` if its etcd does not answer."""
    if not data.auth_enabled:
        return False
    if setup.tls is None or setup.tls.cert is None:
        return True
    if access is not None:
        return lacks_root(access)
    names = read_cert_names(setup)
    with suppress(EtcdError, OSError), warnings.catch_warnings(action="ignore", category=SnapshotWarning):
        with read.open(data.data_dir / "member/snap/db") as snapshot:
            roots = {user.name for user in snapshot.users if "root" in user.roles}
        return bool(names) and roots.isdisjoint(names)
    return False


def read_cert_names(setup: MemberSetup) -> tuple[str, ...]:
    """Return etcd's user: the last common name of the subject, or `""`. An unreadable certificate gives no item."""
    # In a container, the operator's certificate can take the place of the member's.
    tls = find_platform(setup).connect(setup).tls or setup.tls
    return _read_names(str(tls.cert)) if tls and tls.cert else ()


def _read_names(path: str) -> tuple[str, ...]:
    der = next(iter(_core.read_certificates(path)), b"")
    if not (start := _SUBJECT.search(der)):
        return ()
    subject = der[start.end() :][: int.from_bytes(start[1][1:] or start[1], "big")]
    names = [subject[found.end() :][: found[1][0]] for found in _COMMON_NAME.finditer(subject)]
    if not names:
        return () if _COMMON_NAME_ID in subject else ("",)
    return (names[-1].decode(errors="replace"),)
