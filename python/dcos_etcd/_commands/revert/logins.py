"""Finds the etcd users and roles that existed before a span, and are missing now. `revert` only names them."""

from typing import TYPE_CHECKING

from dcos_etcd import _core
from dcos_etcd._base.output.commands import Need, identity_flags, path_word, using
from dcos_etcd._calls.waiting import Caller
from dcos_etcd._commands.compare import is_live_cluster
from dcos_etcd._commands.lost_logins import warn_about_lost
from dcos_etcd._commands.revert.request import Request, run_core
from dcos_etcd.exceptions import EtcdError

if TYPE_CHECKING:
    from dcos_etcd._core_types import Logins


def check_logins(span: _core.Span, request: Request, caller: Caller, *, uses_etcd: bool) -> list[str]:
    """Return a warning if users or roles are missing, or could not be checked. A failure never ends the plan.

    A plan that has only Kubernetes objects needs no access to etcd, so it is compared only with a newer backup.
    """
    key_flags = identity_flags(request.key_files)
    try:
        before = run_core(span.logins_before(), caller)
        if before is None or not (before["users"] or before["roles"]):
            return []
        cause = "this plan does not connect to etcd"
        if uses_etcd:
            try:
                return _compare_with_cluster(before, request, caller, key_flags)
            except EtcdError as error:
                cause = f"they can't be listed ({error.message})"
        after = run_core(span.logins_after(), caller)
        if after is not None and after["path"] != before["path"]:
            return warn_about_lost(before, after, [path_word(after["path"]), *key_flags])
        cause += ", and there is no newer backup to compare with"
    except (EtcdError, OSError) as error:
        cause = f"a backup can't be read ({getattr(error, 'message', error)})"
    return [f"it was not checked whether etcd users or roles were deleted: {cause}"]


def _compare_with_cluster(before: Logins, request: Request, caller: Caller, key_flags: list[str]) -> list[str]:
    access = request.find_etcd()
    endpoint, users, roles = run_core(_core.list_logins(access), caller)
    # `diff` takes the cluster as a URL, and refuses `--endpoints`.
    url = endpoint if is_live_cluster(endpoint) else f"{'https' if access.tls else 'http'}://{endpoint}"
    flags = access.to_flags()
    side = [] if flags.tunnel else [url]
    with using(flags._replace(endpoints="")):
        return warn_about_lost(
            before, {"path": url, "users": users, "roles": roles}, [*side, *key_flags, Need.ENV_FILES, Need.CLUSTER]
        )
