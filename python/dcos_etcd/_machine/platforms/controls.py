"""What an examination sends along, so that commands for its machine can be written elsewhere."""

from pathlib import Path

from dcos_etcd._base.model import model


@model
class Controls:
    """What the commands for one machine need.

    Attributes:
        start: The command that starts etcd. It is empty if the platform has none, like `stop`.
        login: The certificates for its etcd, by the names of their flags, and the user if they are not enough.
        log: The command that shows the log of etcd, or an empty text.
        descriptor: The file descriptor of a deleted database.
        obstacles: Why `recover` and `replace-member` would refuse this machine.
        may_have_peers: True if no data lists the members, and the settings need not: those of the first node of
            kubeadm or k3s never name another one, and a volume can be examined without any.
        kind: As in `MemberSetup`.
        initial_cluster: The names and peer URLs in the variables of a container.
        is_mounted: True if the data directory is a mount point, which can't be moved aside.
        wal_dir: As in `MemberSetup`.
        config_file: The configuration file of the program that manages etcd, if it is not the default one.
        join_source: Where this machine sets the URL with which that program joins the cluster, or an empty text.
        unit: As in `MemberSetup`, like `others`, `ambiguity` and `successor`.
    """

    start: str
    stop: str
    data_dir: Path
    login: tuple[tuple[str, str], ...] = ()
    log: str = ""
    descriptor: int | None = None
    obstacles: tuple[str, ...] = ()
    may_have_peers: bool = False
    kind: str = ""
    initial_cluster: str = ""
    is_mounted: bool = False
    wal_dir: Path | None = None
    config_file: str = ""
    join_source: str = ""
    unit: str | None = None
    others: tuple[str, ...] = ()
    ambiguity: str = ""
    successor: str | None = None
