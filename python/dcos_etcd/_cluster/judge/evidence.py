"""What is known about one member. Each part can be `Unknown`, which is neither true nor false.

An agent sends these values to the coordinator, so a field that is added needs a default.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Literal, NoReturn

from dcos_etcd._base.model import model
from dcos_etcd.models import Finding, HashKv, Member


@model(kw_only=False)
class Unknown:
    """Stands for a part that was not read, or could not be."""

    reason: str

    def __bool__(self) -> NoReturn:
        raise TypeError(f"an unknown value is neither true nor false ({self.reason})")


NOT_ASKED = Unknown("it was not examined")

Answer = Literal["serves", "follows", "stuck", "no-quorum", "denies", "hangs", "refuses", "times-out"]
"""`follows` is a learner with a leader, and `stuck` answers reads but applies no write. `hangs` has an open port."""

Process = Literal["running", "starting", "restarting", "failed", "stopped"]
"""`starting` has run only for seconds. `restarting` does not run now, but its manager keeps starting it."""

Database = Literal["whole", "unchecked", "damaged", "deleted", "none"]
"""The pages of an `unchecked` one were not read. etcd still serves a `deleted` one. `none` has no log either."""


@model(kw_only=False)
class Run:
    """Consecutive entries of one leader, as `Run` in the core. The term is 0 if it is unknown."""

    first: int
    last: int
    term: int
    mark: int | None

    def is_like(self, other: Run) -> bool:
        """Members that were set back elect a leader for a term that was used before. Only the marks show this."""
        if self.term != other.term:
            return False
        if self.mark is None or other.mark is None:
            return True
        return (self.first, self.mark) == (other.first, other.mark)


@model
class Log:
    """The raft log of a member, from its WAL. If the database is ahead of the WAL, it is the position of the database.

    Attributes:
        write: The index of the last write of a client, or 0 if the runs have none.
        committed_write: The same for the writes that are known to be committed.
        is_whole: False if the WAL is corrupt, or has lost its end.
        stored: A revision that the database has reached, as read together with the log.
        limit: The highest revision that this database can reach with it.
        samples: As in `DataDirInspection`, like `compact_revision`. A corrupt database has none.
    """

    runs: tuple[Run, ...] = ()
    write: int = 0
    committed_write: int = 0
    is_whole: bool = True
    stored: int | None = None
    limit: int | None = None
    samples: tuple[tuple[int, int], ...] = ()
    compact_revision: int | None = None

    @property
    def end(self) -> tuple[int, int]:
        """The last term and index. In an election, the higher pair wins."""
        return (self.runs[-1].term, self.runs[-1].last) if self.runs else (0, 0)

    @property
    def is_complete(self) -> bool:
        """True if it begins with the first entry. A new member then gets these entries, and not the database."""
        return bool(self.runs) and self.runs[0].first <= 1

    def find_run(self, index: int) -> Run | None:
        return next((run for run in reversed(self.runs) if run.first <= index <= run.last and run.term), None)


@model(kw_only=False)
class Seen:
    """Entries in the log of a cluster."""

    cluster: str
    run: Run


@model
class Ids:
    """Who a member is, and whom it lists.

    Attributes:
        unstarted: The ids of the members that its cluster has never heard from. Only an etcd that runs shows them.
        former: The ids of the clusters that a recovery has replaced by this data.
        survivor_revision: The revision of the survivor from which that recovery has begun.
        given_up: The entries of former clusters that the plans of the recoveries have seen.
    """

    cluster: str
    member: str
    members: tuple[Member, ...]
    unstarted: tuple[str, ...] = ()
    former: tuple[str, ...] = ()
    survivor_revision: int | None = None
    given_up: tuple[Seen, ...] = ()

    @property
    def voters(self) -> tuple[Member, ...]:
        return tuple(member for member in self.members if not member.is_learner)

    def lists(self, other: Ids) -> bool:
        return self.cluster == other.cluster and any(member.id == other.member for member in self.members)


@model
class Settings:
    """How the machine is set up.

    Attributes:
        faults: What keeps etcd from working, and is repaired in place.
        is_moved: True if the cluster lists other peer URLs than those at which the member listens.
        is_strict: False if `strict-reconfig-check` is off.
        joins: As in `PeerSetup`.
    """

    faults: tuple[Finding, ...] = ()
    is_moved: bool = False
    is_strict: bool = True
    joins: bool = False


@model(kw_only=False)
class Keys:
    """Members with the same `group` have the same keys. `is_ahead` has more revisions after the same entries."""

    group: int
    is_ahead: bool = False


@model
class Elsewhere:
    """Data of a member that is not where its settings say.

    Attributes:
        setting: The setting that would have to name `path`.
        member: The member id in it, if that can be read, like `revision`.
        written: The time of its last write, as text.
        is_in_place: True if etcd has used it at this path. Otherwise it may be a copy, or was set aside on purpose.
    """

    path: str
    setting: Literal["data-dir", "wal-dir"] = "data-dir"
    member: str | None = None
    revision: int | None = None
    written: str = ""
    is_in_place: bool = False

    def __str__(self) -> str:
        revision = "an unknown revision" if self.revision is None else f"revision {self.revision}"
        return f"{self.path} has {'its WAL' if self.setting == 'wal-dir' else revision}, last written {self.written}"


@model(eq=False)
class Evidence:
    """One machine of the cluster.

    Attributes:
        endpoint: Its client URL, as the examining machine reaches it.
        version: The version of its program, which need not run.
        revision: The revision that etcd reports, or else an upper limit from its data.
        applied: The raft index that its database has.
        key_count: The number of its keys.
        stored_hash: The hash of the keys in its files, at their last revision. It is not etcd's `HashKV`.
        empty_start: What shows that it has lately started without the data that it had before.
        lost_log: What shows that it has begun a new log over its database, so that the log does not lead to its keys.
        has_failed_proof: True if the last new member got other keys from the log of this cluster.
        has_old_peers: True if it serves alone, and members of another cluster still call it as their peer.
        differs_at_start: True if etcd has ended because a peer has another hash. Either side can be the wrong one.
        is_held: True if the members that serve were found to have its last writes.
        has_crashed: True if etcd has ended with a known error of its storage or of raft.
        unreached: The peer URLs at which its connections time out or are rejected.
        refusals: The error of each connection to a peer URL that has failed.
        is_private: True if its peer port is open in a cluster that serves, and it has clients only on its own machine.
        is_hidden: True if its machine was examined, but its data directory is unknown or out of sight.
        is_gone: True if the operator says that the machine will not come back.
        refuses_login: True if its machine has answered, but has not let the diagnosis in.
        damage: The defects of its data, as text.
        state: What its manager and its log say, as text.
        has_logged: True if `state` quotes an error or a warning of etcd.
        clues: What was measured on its machine, and can explain a failure.
        newer_files: The settings and certificates that are newer than its process.
        elsewhere: What a search has found of the data that its directory lacks, the likeliest first.
        unsearched: The directories that this search could not read.
    """

    host: str
    name: str
    peer_urls: tuple[str, ...]
    endpoint: str = ""
    answer: Answer | Unknown = NOT_ASKED
    process: Process | Unknown = NOT_ASKED
    version: tuple[int, ...] | Unknown = NOT_ASKED
    settings: Settings | Unknown = NOT_ASKED
    ids: Ids | Unknown = NOT_ASKED
    database: Database | Unknown = NOT_ASKED
    log: Log | Unknown = NOT_ASKED
    revision: int | Unknown = NOT_ASKED
    applied: int | Unknown = NOT_ASKED
    keys: Keys | Unknown = NOT_ASKED
    key_count: int | Unknown = NOT_ASKED
    stored_hash: HashKv | Unknown = NOT_ASKED
    empty_start: str = ""
    lost_log: str = ""
    has_failed_proof: bool = False
    has_old_peers: bool = False
    differs_at_start: bool = False
    is_held: bool = False
    has_crashed: bool = False
    unreached: tuple[str, ...] = ()
    refusals: tuple[str, ...] = ()
    is_private: bool = False
    is_hidden: bool = False
    is_gone: bool = False
    refuses_login: bool = False
    damage: str = ""
    state: str = ""
    has_logged: bool = False
    clues: tuple[Finding, ...] = ()
    newer_files: tuple[str, ...] = ()
    elsewhere: tuple[Elsewhere, ...] = ()
    unsearched: tuple[str, ...] = ()

    @property
    def is_running(self) -> bool:
        """True if etcd is known to run."""
        return self.process in ("running", "starting")

    @property
    def has_leader(self) -> bool:
        return self.answer in ("serves", "follows", "stuck")

    @property
    def answers_clients(self) -> bool:
        return self.has_leader or self.answer == "no-quorum"

    @property
    def may_vote(self) -> bool:
        """True if etcd runs, or can be back at any moment without anybody's doing."""
        return self.is_running or self.process == "restarting"

    @property
    def log_end(self) -> tuple[int, int]:
        """As `Log.end`. A log that is unknown comes before all others."""
        return self.log.end if isinstance(self.log, Log) else (0, 0)

    @property
    def known_revision(self) -> int:
        return self.revision if isinstance(self.revision, int) else 0

    @property
    def is_examined(self) -> bool:
        """True if it is known whether etcd runs with this data, or could start with it."""
        return not isinstance(self.database, Unknown) and (self.database != "unchecked" or self.is_running)

    @property
    def is_damaged(self) -> bool:
        """True if the database or the log is known to be corrupt."""
        return self.database == "damaged" or (isinstance(self.log, Log) and not self.log.is_whole)

    @property
    def has_restored_revisions(self) -> bool | None:
        """Each revision needs a raft entry, unless it was restored. `None` if one of the two is unknown."""
        if isinstance(self.revision, int) and isinstance(self.applied, int):
            return self.revision > self.applied
        return None

    @property
    def is_moved(self) -> bool:
        return isinstance(self.settings, Settings) and self.settings.is_moved

    @property
    def has_keys(self) -> bool:
        """True if it is known to have stored a key."""
        is_written = isinstance(self.log, Log) and self.log.write > 0
        return is_written or (isinstance(self.revision, int) and self.revision > 1)

    @property
    def is_blank(self) -> bool:
        """True if it is known to have never stored a key."""
        return self.database == "none" or (isinstance(self.revision, int) and not self.has_keys)

    @property
    def has_foreign_data(self) -> bool:
        """True if its data is listed at another address, and lists its name under the id of another member."""
        if not isinstance(self.ids, Ids):
            return False
        here, named = self.find_at(self.ids), self._find_named(self.ids)
        return named is not None and named.id != self.ids.member and (here is None or here is named)

    def _find_named(self, ids: Ids) -> Member | None:
        """Return the entry with this member's name. If several have etcd's default name, that name shows nothing."""
        named = [member for member in ids.members if member.name == self.name]
        if len(named) > 1 and self.name != "default":
            named = choose_namesakes(named, self.peer_urls, [self.ids.member] if isinstance(self.ids, Ids) else [])
        return named[0] if len(named) == 1 else None

    def has_ids_of(self, other: Evidence) -> bool:
        if not (isinstance(self.ids, Ids) and isinstance(other.ids, Ids)):
            return False
        return (self.ids.cluster, self.ids.member) == (other.ids.cluster, other.ids.member)

    def find_in(self, ids: Ids) -> Member | None:
        """Return this member in the list of another. Without ids of its own, the address counts."""
        if self.has_foreign_data:
            return self.find_at(ids) or self._find_named(ids)
        if isinstance(self.ids, Ids):
            return next(
                (member for member in ids.members if member.id == self.ids.member and ids.lists(self.ids)), None
            )
        return self.find_at(ids)

    def find_at(self, ids: Ids) -> Member | None:
        """Return the member that another lists at the address of this one."""
        return next((member for member in ids.members if not set(member.peer_urls).isdisjoint(self.peer_urls)), None)


def choose_namesakes(named: Sequence[Member], peer_urls: Collection[str], taken: Collection[str]) -> list[Member]:
    """Return those entries of one name that can belong to the machine with these peer URLs.

    A name proves nothing, because a clone that has run gives its name to the entry of its source. So the address
    decides. For a machine that has moved, each entry is possible whose id is not `taken` by another machine.
    """
    at_address = [member for member in named if member.name and not set(member.peer_urls).isdisjoint(peer_urls)]
    return at_address or [member for member in named if member.id not in taken]


def list_unexamined(members: Iterable[Evidence]) -> tuple[Evidence, ...]:
    """Return the members that may have data, and were not examined. One without a name has never started."""
    return tuple(member for member in members if not member.is_examined and not member.is_gone and member.name)
