"""Compares two snapshots, or a snapshot and a live cluster."""

import os
import sys
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias, Unpack

from dcos_etcd import _core
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.arguments import (
    DEFAULT_ENDPOINTS,
    ClusterAccess,
    IdentityFiles,
    Key,
    ProgressArgument,
    StrPath,
    check_integer,
    encode_keys,
    encode_prefixes,
    read_identities,
    to_list,
)
from dcos_etcd._calls.keywords import takes
from dcos_etcd._calls.moments import Moment, Revision, Source, Time, choose_moment
from dcos_etcd._calls.options import Connection, Containers
from dcos_etcd._calls.results import issue_problems
from dcos_etcd._calls.risks import read_accepted
from dcos_etcd._calls.tasks import StartableTask, Task, make_blocking
from dcos_etcd._calls.times import is_newest
from dcos_etcd._commands.route import Route, has_containers
from dcos_etcd._commands.view import SnapshotAtRevision, core_snapshot
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models import ClusterStateDifference, ComparedKeyCounts, Comparison, Growth, KeyDifference
from dcos_etcd.models._convert import build_model
from dcos_etcd.models._problems import make_problems, read_problems
from dcos_etcd.models.contents import ClusterMetadata

if TYPE_CHECKING:
    from dcos_etcd._core_types import ComparisonResult

    _CoreSide: TypeAlias = _core.SnapshotReader | tuple[Source, int | None, _core.Identities] | ClusterAccess

Side: TypeAlias = StrPath | SnapshotAtRevision | list[str] | tuple[str, ...]


_HIDDEN_MEMBERS_WARNING = "the members were not compared, because etcd grpc-proxy hides them; pass the URL of a member"


class BatchHandler(partial[None]):
    """An `on_difference` that takes the batches of the core. A model for each key costs more than the comparison."""


class _Options(Connection, Containers, closed=True): ...


@make_blocking
@takes(_Options)
def compare(
    a: Side,
    b: Side | None = None,
    *,
    prefix: Key | Iterable[Key] | None = None,
    revision_a: Revision = None,
    revision_b: Revision = None,
    at_a: Time = None,
    at_b: Time = None,
    values: bool = False,
    only_keys: bool = False,
    ignore_rewritten: bool = False,
    accept: str | Iterable[str] = (),
    limit: int | None = 10_000,
    on_difference: Callable[[KeyDifference], object] | None = None,
    identity: IdentityFiles = None,
    endpoints: str | Iterable[str] | None = None,
    progress: ProgressArgument = None,
    **options: Unpack[_Options],
) -> Task[Comparison]:
    """Find the differences between A and B.

    >>> comparison = dcos_etcd.compare("monday.tar.gz", "http://127.0.0.1:2379")
    >>> [(difference.change, difference.key) for difference in comparison.keys]
    [('removed', b'/calico/ready')]

    Each side is one of these:

    * the path of a snapshot or a repository
    * an open `Snapshot`, or a view of it
    * a live cluster: an endpoint such as `http://10.0.0.1:2379`, or a list of endpoints. The first one that answers is
      read.

    Keys are always compared. Members, leases, users, roles, alarms and versions are only compared without `prefix` and
    at the newest revision of both sides. A live cluster does not report `auth_enabled`, `cluster_version` and
    `no_password`, so these are compared only between two snapshots. With a live cluster, the permissions of the role
    root are skipped too. Passwords, the keys of leases and their remaining time are never compared.

    A live cluster is read after the snapshots are opened, at its newest revision. Opening a snapshot can take minutes,
    and the cluster could compact an older revision in the meantime.

    The memory use does not depend on the number of differences or the size of the values: about 80 MB for each side,
    and the index of each snapshot. The returned differences need additional memory, so reduce `limit` if you use
    `values`: a value can be larger than 1.5 MB. `values` also needs about 70 MB during the comparison.

    Args:
        a: The first side.
        b: The second side. Without it, B is the cluster of `endpoints`, `containers` or `statefulset`.
        prefix: Compare only keys that begin with this prefix, or with one of a list of prefixes.
        revision_a: The revision of A. `None` uses the newest one of the snapshot or cluster, or that of the view. For a
            repository, `None` uses its newest data, with the recorded changes.
        revision_b: The same for B.
        at_a: If A is the path of a repository, read it as it was at this time. See `open`.
        at_b: The same for B.
        values: Return the values of the different keys.
        only_keys: Do not compare members, leases, users, roles, alarms and versions.
        ignore_rewritten: Treat keys with the same value and lease as equal, even if their revisions differ.
        accept: The codes of the risks that do not stop the call. See `Risk`.
        limit: The maximum number of returned keys, or `None` for all. 0 returns none. `counts` always counts all.
        on_difference: A function that is called with each different key, in order. The keys are then not returned, and
            `limit` has no effect. So the differences need no memory.
        identity: The file with the private keys, if a snapshot is encrypted.
        endpoints: The members of the cluster B. If `b` is given too, they must be those of A or B.
        user: Name and password for clusters. Comparing more than keys needs the role root.
        progress: See `help(dcos_etcd)`.
        **options: The shared options.

    Raises:
        RiskError: A prefix matches no key of either side.

    Warns:
        SnapshotWarning: A file can be read, but it is not a normal snapshot. See `open`.
    """
    if limit is not None:
        limit = check_integer("limit", limit, bits=128)
    build_access = partial(ClusterAccess.read, options=options)
    given = encode_keys("prefix", b"" if prefix is None else prefix)
    prefixes, accepted = encode_prefixes(given), read_accepted(accept)
    keys: list[KeyDifference] = []
    handle_difference = on_difference or keys.append

    def on_differences(batch: _core.Differences) -> None:
        if isinstance(given_handler := getattr(on_difference, "__wrapped__", None), BatchHandler):
            given_handler(batch)
            return
        for difference in batch.to_list():
            handle_difference(build_model(KeyDifference, difference))

    def build_comparison(core_result: ComparisonResult) -> Comparison:
        problems = read_problems(core_result["problems"])
        issue_problems(problems)
        counts = build_model(ComparedKeyCounts, core_result["counts"])
        parts: list[str] = []
        state: list[ClusterStateDifference] = []
        if core_result["metadata"] is not None:
            parts, state = _diff_metadata(*(build_model(ClusterMetadata, side) for side in core_result["metadata"]))
        proxy_warnings = [_HIDDEN_MEMBERS_WARNING] if parts and "members" not in parts else []
        return Comparison(
            revision_a=core_result["revision_a"],
            revision_b=core_result["revision_b"],
            counts=counts,
            keys=tuple(keys),
            state=tuple(state),
            compared=("keys", *parts),
            equal=not counts.total_different and not state,
            prefixes=tuple(filter(None, prefixes)),
            ignore_rewritten=ignore_rewritten,
            growth=build_model(tuple[Growth, ...], core_result["growth"]),
            problems=(*problems, *make_problems("members-hidden", proxy_warnings)),
        )

    identities = read_identities(identity)
    side_a, moment_a = _core_side(a, "a", at_a, revision_a, identities, build_access)

    def create(side_b: _CoreSide) -> StartableTask[Comparison]:
        core_task = _core.compare_key_spaces(
            side_a,
            side_b,
            prefixes=prefixes,
            given_prefixes=given,
            accept=accepted,
            revision_a=moment_a.revision,
            revision_b=moment_b.revision,
            with_values=values,
            with_metadata=not only_keys,
            ignore_rewritten=ignore_rewritten,
            max_differences=sys.maxsize if limit is None or on_difference else min(limit, sys.maxsize),
        )
        return StartableTask(core_task, build_comparison, progress, handlers={"found": on_differences})

    if has_containers(options):
        if b is not None:
            raise InvalidArgumentError("the cluster in containers is the side B, so give only A")
        _, moment_b = _core_side(DEFAULT_ENDPOINTS, "b", at_b, revision_b, identities, build_access)
        return Route(build_access(endpoints or DEFAULT_ENDPOINTS), options).run(create)
    side_b, moment_b = _core_side(_choose_b(a, b, endpoints), "b", at_b, revision_b, identities, build_access)
    return create(side_b)


def _choose_b(a: Side, b: Side | None, endpoints: str | Iterable[str] | None) -> Side:
    """Return the side B. Endpoints that belong to no side are refused, because they would be ignored."""
    listed = None if endpoints is None else to_list(endpoints)
    if b is None:
        if listed is None:
            raise InvalidArgumentError("compare needs a second side: pass `b`, or the `endpoints` of a cluster")
        return listed
    clusters = [to_list(side) for side in (a, b) if isinstance(side, (str, list, tuple)) and is_live_cluster(side)]
    if listed is not None and not any(set(cluster) <= set(listed) for cluster in clusters):
        raise InvalidArgumentError("endpoints: they are those of neither A nor B; omit `b`, or omit `endpoints`")
    return b


def _core_side(
    side: Side,
    side_name: str,
    at: Time,
    revision: Revision,
    identities: _core.Identities,
    build_access: Callable[..., ClusterAccess],
) -> tuple[_CoreSide, Moment]:
    """Convert a side to a snapshot for the core, or to the connection arguments of a cluster."""
    if is_live_cluster(side):
        if at is not None and not is_newest(at):
            raise InvalidArgumentError(
                f"{option('at_' + side_name)} needs a repository, but {side_name.upper()} is a cluster: use "
                f"{option('revision_' + side_name)}"
            )
        return build_access(side), choose_moment(None, revision, f"_{side_name}")
    if isinstance(side, (str, os.PathLike)):
        if _is_bare_endpoint(side) and not os.path.lexists(side):
            raise InvalidArgumentError(f"{side}: no such file; for a cluster, pass http://{side}")
    elif not isinstance(side, SnapshotAtRevision):
        raise InvalidArgumentError(f"{side!r} is neither a path, nor a snapshot, nor a list of endpoints")
    return core_snapshot(side, at, revision, identities, f"_{side_name}", only_reads=True)


def is_live_cluster(side: object) -> bool:
    """Return whether a side is a live cluster: a list of endpoints, or the URL of an endpoint."""
    is_url = isinstance(side, str) and side.lstrip().lower().startswith(("http://", "https://", "unix:/", "unixs:/"))
    return is_url or isinstance(side, (list, tuple))


def _is_bare_endpoint(path_or_endpoint: object) -> bool:
    """Return whether the text is an endpoint such as `localhost:2379`, which etcdctl accepts."""
    _, colon, port = str(path_or_endpoint).rpartition(":")
    return bool(colon) and port.isdecimal()


def _group_metadata(metadata: ClusterMetadata) -> dict[str, dict[str, Any]]:
    """Return the members, leases, users, roles, alarms and versions of one side, by part and name."""
    parts: dict[str, dict[str, Any]] = {
        "members": {one.id: one for one in metadata.members},
        # The core returns lease ids as signed numbers, but etcdctl prints them as unsigned hexadecimal numbers.
        "leases": {f"{one.id & (1 << 64) - 1:x}": one for one in metadata.leases},
        "users": {one.name: one for one in metadata.users},
        "roles": {one.name: one for one in metadata.roles},
        "alarms": {f"{one.member_id} {one.name}": one for one in metadata.alarms},
        "storage_version": {"": metadata.storage_version},
    }
    if metadata.auth_enabled is not None:
        parts |= {"auth_enabled": {"": metadata.auth_enabled}, "cluster_version": {"": metadata.cluster_version}}
    return parts


def _diff_metadata(a: ClusterMetadata, b: ClusterMetadata) -> tuple[list[str], list[ClusterStateDifference]]:
    """Return the names of the compared parts, such as `users`, and all differences in these parts."""
    # A live cluster does not report `auth_enabled`. It has no members only if a proxy hides them.
    is_behind_proxy = any(side.auth_enabled is None and not side.members for side in (a, b))
    if (a.auth_enabled is None) != (b.auth_enabled is None):
        # Client URLs are compared only if both sides have them. A snapshot of etcd 3.5.1 contains no client URLs.
        member_ids_without_client_urls = {member.id for member in (*a.members, *b.members) if not member.client_urls}
        # A snapshot of etcd 3.4 has no record of who votes.
        has_votes = not any((side.cluster_version or "").startswith("3.4.") for side in (a, b))
        a, b = (_comparable(side, member_ids_without_client_urls, has_votes=has_votes) for side in (a, b))
    parts_a, parts_b = _group_metadata(a), _group_metadata(b)
    if is_behind_proxy:
        del parts_a["members"]
    differences = [
        ClusterStateDifference(part=part, name=name, a=parts_a[part].get(name), b=parts_b[part].get(name))
        for part in parts_a
        for name in sorted({*parts_a[part], *parts_b[part]})
        if parts_a[part].get(name) != parts_b[part].get(name)
    ]
    return list(parts_a), differences


def _comparable(
    metadata: ClusterMetadata, member_ids_without_client_urls: set[str], *, has_votes: bool
) -> ClusterMetadata:
    """Clear the fields that snapshots and live clusters do not both report, so that they cause no difference.

    The client URLs of the members in `member_ids_without_client_urls` are removed too.
    """
    members = (member if has_votes else replace(member, is_learner=False) for member in metadata.members)
    return replace(
        metadata,
        members=tuple(
            replace(member, client_urls=()) if member.id in member_ids_without_client_urls else member
            for member in members
        ),
        users=tuple(replace(user, no_password=False) for user in metadata.users),
        # The role `root` has all permissions. Servers before etcd 3.6 report only its stored permissions, so a
        # comparison with a snapshot would show a difference.
        roles=tuple(role for role in metadata.roles if role.name != "root"),
        auth_enabled=None,
    )
