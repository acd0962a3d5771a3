"""Declares each option that several commands share, with its type, default, help and flag.

A function takes groups of them as `**options`; see `takes` in `keywords.py`. The command line derives its flags from
the same groups. The groups stay open, so that they can be combined; the class of each function is closed.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Annotated, NamedTuple, TypedDict

from dcos_etcd._calls.arguments import COMMAND_TIMEOUT, DIAL_TIMEOUT, STALL_TIMEOUT, Duration, Key, Rate, StrPath
from dcos_etcd.models import Tls

if TYPE_CHECKING:
    from dcos_etcd.models import JobReport


class Option(NamedTuple):
    """What the type of an option does not say.

    Attributes:
        default: Its value if it is omitted. `False` makes the flag a switch.
        help: One phrase for `--help`, which also begins its description in Python.
        metavar: The name of the flag's value, which also chooses its parser.
        details: More sentences for Python.
        is_repeated: True if the flag collects its values.
        flag: Its flag, unless that is the name with dashes.
    """

    default: object
    help: str
    metavar: str | None = None
    details: str = ""
    is_repeated: bool = False
    flag: str | None = None


class User(TypedDict, total=False):
    user: Annotated[tuple[str, str] | None, Option(None, "name and password, if etcd has authentication enabled")]


class Login(User, total=False):
    dial_timeout: Annotated[Duration, Option(DIAL_TIMEOUT, "the timeout for a connection")]
    command_timeout: Annotated[Duration, Option(COMMAND_TIMEOUT, "the timeout for one short request")]


class Connection(Login, total=False):
    """The command line has etcdctl's flags for these, with other names and with variables."""

    tls: Annotated[Tls | None, Option(None, "the certificates")]


class Containers(TypedDict, total=False):
    containers: Annotated[
        str | Iterable[str] | None,
        Option(None, "Docker containers of the members", "NAME,...", "They replace the addresses.", is_repeated=True),
    ]
    statefulset: Annotated[
        str | None,
        Option(
            None, "StatefulSet of the members, which kubectl reaches", "NAMESPACE/NAME", 'Write `"NAMESPACE/NAME"`.'
        ),
    ]
    context: Annotated[
        str | None, Option(None, "context of kubectl for --statefulset (default: its current one)", "NAME")
    ]
    image: Annotated[
        str | None, Option(None, "image of dcos-etcd to run next to each member (default: $DCOS_ETCD_IMAGE)", "IMAGE")
    ]


class Hosts(TypedDict, total=False):
    ssh: Annotated[
        str | Sequence[str] | None, Option(None, "command to run instead of ssh, such as 'ssh -l core'", "COMMAND")
    ]
    remote_command: Annotated[
        str | Sequence[str] | None,
        Option(None, "command that runs dcos-etcdctl as root on each host (default: sudo -n dcos-etcdctl)", "COMMAND"),
    ]
    unit: Annotated[str | None, Option(None, "systemd unit of etcd, if there are several", "NAME")]


class Machines(Hosts, Containers, User, total=False):
    client_tls: Annotated[
        Tls | None, Option(None, "a client certificate on this machine, if those in the containers lack the role root")
    ]


class Keep(TypedDict, total=False):
    keep_last: Annotated[int, Option(0, "keep the N newest backups", "N")]
    keep_hourly: Annotated[int, Option(0, "keep the newest backup of each of the last N hours that have one", "N")]
    keep_daily: Annotated[
        int, Option(0, "keep the newest backup of each of the last N days (in UTC) that have one", "N")
    ]
    keep_weekly: Annotated[
        int, Option(0, "keep the newest backup of each of the last N weeks (Monday to Sunday) that have one", "N")
    ]
    keep_monthly: Annotated[int, Option(0, "keep the newest backup of each of the last N months that have one", "N")]
    keep_yearly: Annotated[int, Option(0, "keep the newest backup of each of the last N years that have one", "N")]
    keep_within: Annotated[
        Duration | None,
        Option(
            None,
            "keep all backups and changes of the last DURATION, counted from the newest backup; 0 turns this off "
            "(default with another --keep flag: 2d)",
            "DURATION",
            "The last backup before that time stays too, with the recorded changes. A number other than 0 needs a "
            'unit, and minutes are `"min"`.',
        ),
    ]


class Checks(TypedDict, total=False):
    max_age: Annotated[
        Duration | None,
        Option(
            None,
            "fail if the newest saved data is older (default 26h)",
            "DURATION",
            "That is the newest good backup, with the changes that were recorded after it without a gap.",
        ),
    ]
    max_drill_age: Annotated[Duration | None, Option(None, "fail if the last successful 'drill' is older", "DURATION")]
    textfile: Annotated[
        StrPath | None,
        Option(
            None,
            "also write metrics for Prometheus to FILE; replaces an existing file",
            "FILE",
            "It is written after a failure too.",
        ),
    ]
    strict: Annotated[
        bool,
        Option(
            False,
            "also fail after the warnings that a healthy cluster can cause, such as deleted keys or a restore",
            details="Otherwise only those with `Problem.fails` count.",
        ),
    ]


class Ping(TypedDict, total=False):
    ping_url: Annotated[
        str | None,
        Option(
            None,
            "call URL after a success, and URL/fail with the error message after a failure",
            "URL",
            "A failed ping is only logged.",
        ),
    ]


class JobOptions(Keep, Checks, Ping, total=False):
    metrics_address: Annotated[str | None, Option(None, "let a service answer at /metrics and /healthz", "HOST:PORT")]
    on_report: Annotated[
        Callable[["JobReport"], object] | None,  # noqa: UP037 - only a job loads that class
        Option(None, "a function that is called with the `JobReport` of each run"),
    ]


class Encryption(TypedDict, total=False):
    recipients: Annotated[
        str | Iterable[str],
        Option(
            (),
            "encrypt the backup for this public key of age (age1...) or SSH",
            "KEY",
            "The name of a file must then end with `.age`. Without this argument and `recipients_file`, the variables "
            "`DCOS_ETCD_RECIPIENTS` and `DCOS_ETCD_RECIPIENTS_FILE` are read.",
            is_repeated=True,
            flag="--recipient",
        ),
    ]
    recipients_file: Annotated[
        StrPath | Iterable[StrPath] | None,
        Option(None, "encrypt the backup for the public keys in FILE", "FILE", is_repeated=True),
    ]
    no_encryption: Annotated[
        bool,
        Option(False, "store plaintext on purpose, even if the repository is encrypted or a variable has a public key"),
    ]


class Saving(Encryption, total=False):
    stall_timeout: Annotated[
        Duration, Option(STALL_TIMEOUT, "fail if the server sends no data for this long (default 30s)", "DURATION")
    ]
    max_rate: Annotated[
        Rate,
        Option(
            None,
            "read at most RATE bytes per second from the server, such as 20MiB or 500k",
            "RATE",
            "During a slow backup the database of a busy cluster can grow, because etcd can't reuse freed pages.",
        ),
    ]
    include: Annotated[
        StrPath | Iterable[StrPath],
        Option(
            (),
            "also save this file or folder of this machine, such as /etc/kubernetes/pki, up to 32 MiB and 10,000 "
            "files in all; needs --recipient",
            "PATH",
            "Links are followed. The default is `DCOS_ETCD_INCLUDE`. `dcos_etcd.files` gets them back.",
            is_repeated=True,
        ),
    ]
    allow_other_cluster: Annotated[
        bool,
        Option(
            False,
            "take over a repository whose backups are of a cluster with other members; pass it once after a rebuild",
            details="The old cluster is refused from then on. A clone needs its own repository.",
        ),
    ]


class Changes(TypedDict, total=False):
    prefix: Annotated[
        Key | Iterable[Key] | None,
        Option(None, "restore only keys that start with P, with their history", "P", is_repeated=True),
    ]
    exclude_prefix: Annotated[
        Key | Iterable[Key] | None, Option(None, "do not restore keys that start with P", "P", is_repeated=True)
    ]
    compact: Annotated[
        bool,
        Option(
            False,
            "write a database without free pages and old versions",
            details="With `bump_revision=0`, the old versions stay.",
        ),
    ]
    disable_auth: Annotated[bool, Option(False, "disable authentication; users and roles are kept")]
    drop_leases: Annotated[bool, Option(False, "do not restore leases; their keys are kept and never expire")]


class RestoredData(Changes, total=False):
    bump_revision: Annotated[
        int | None,
        Option(
            None,
            "raise the revision by N, so that clients notice the restore (default: a billion or more; 0: exact copy)",
            "N",
            "All earlier revisions are marked as compacted. For a single member, the default gives a revision above "
            "all that clients can have seen.",
        ),
    ]
