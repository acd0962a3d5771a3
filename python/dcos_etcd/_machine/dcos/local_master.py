"""Paths, ports and settings of etcd on a DC/OS master."""

import json
import subprocess
from collections.abc import Iterable
from pathlib import Path
lazy import ipaddress

from dcos_etcd._base.model import model
from dcos_etcd._base.output.options import either
from dcos_etcd._base.paths import exists
from dcos_etcd._calls.programs import run_program
from dcos_etcd._calls.signatures import check_arguments
from dcos_etcd._machine import system
from dcos_etcd.exceptions import DcosError
from dcos_etcd.models import Tls
lazy from dcos_etcd._calls.arguments import StrPath

CONFIG = "opt/mesosphere/etc/expanded.config.json"
DETECT_IP = "opt/mesosphere/bin/detect_ip"
INITIAL_NODES = "initial-nodes"
INITIAL_STATE = "initial-state"
LEADER = "master.dcos.thisdcos.directory"
CLIENT_PORT = 2379
PEER_PORT = 2380
UNIT = "dcos-etcd"
USER = "dcos_etcd"
MESOS_DNS = "http://127.0.0.1:8123/v1/hosts/master.mesos"

# The timeout in seconds for the script `detect_ip`. The operator of the cluster writes the script, and it may query a
# cloud service.
_DETECT_IP_TIMEOUT = 30


@model
class LocalMaster:
    """The address and the settings of this DC/OS master.

    Attributes:
        root: A prefix for all paths.
        address: The private IP address of this master.
        enterprise: True if this is DC/OS Enterprise, where etcd clients need TLS and a certificate.
        master_count: The number of masters in the DC/OS configuration; `None` if it is not set.
        mesos_dns: The URL at which Mesos-DNS lists the masters.
    """

    root: Path
    address: str
    enterprise: bool
    master_count: int | None
    mesos_dns: str

    @property
    def state_dir(self) -> Path:
        """The directory with the data of etcd and the files of its start script."""
        return self.root / "var/lib/dcos/etcd"

    @property
    def data_dir(self) -> Path:
        """The data directory of etcd."""
        return self.state_dir / "default.etcd"

    @property
    def has_wal(self) -> bool:
        """True if etcd has a write-ahead log. With one, even a corrupt one, it never creates a new cluster."""
        return any((self.data_dir / "member" / "wal").glob("*.wal"))

    @property
    def initial_nodes_path(self) -> Path:
        """The file with the value of `--initial-cluster` for the next start of etcd."""
        return self.state_dir / INITIAL_NODES

    @property
    def initial_state_path(self) -> Path:
        """The file with the value of `--initial-cluster-state` for the next start of etcd."""
        return self.state_dir / INITIAL_STATE

    @property
    def config_path(self) -> Path:
        """The DC/OS configuration file without secrets."""
        return self.root / CONFIG

    @property
    def tls(self) -> Tls | None:
        """The certificates for clients of etcd, or `None` without TLS.

        The client certificate is for the etcd user root.
        """
        if not self.enterprise:
            return None
        pki = self.root / "run/dcos/pki"
        return Tls(
            cacert=pki / "CA/ca-bundle.crt",
            cert=pki / "tls/certs/etcd-client-root.crt",
            key=pki / "tls/private/etcd-client-root.key",
        )

    def client_url(self, host: str) -> str:
        """Return the client URL of a host."""
        return f"{'https' if self.enterprise else 'http'}://{host}:{CLIENT_PORT}"


def member_name(address: str) -> str:
    return f"etcd-{address}"


def peer_url(address: str) -> str:
    return f"https://{address}:{PEER_PORT}"


def build_initial_cluster(masters: Iterable[str]) -> str:
    """Return the value of `--initial-cluster` for a cluster of the masters with these addresses."""
    return ",".join(f"{member_name(master)}={peer_url(master)}" for master in masters)


@check_arguments
def is_master(root: StrPath = "/") -> bool:
    """Return whether this machine is a DC/OS master, which always has the script `detect_ip`.

    >>> dcos_etcd.dcos.is_master()
    True
    """
    return exists(Path(root) / DETECT_IP)


def read_local_master(root: StrPath = "/") -> LocalMaster:
    """Read the address and the settings of this master.

    Raises:
        DcosError: This machine is not a DC/OS master, or a setting is missing or invalid.
    """
    base = Path(root)
    # The script `detect_ip` runs before other files are read. If it is missing, the error says that this machine is not
    # a master.
    own = _detect_ip(base / DETECT_IP)
    enterprise, master_count = _read_config(base / CONFIG)
    return LocalMaster(root=base, address=own, enterprise=enterprise, master_count=master_count, mesos_dns=MESOS_DNS)


def _detect_ip(script: Path) -> str:
    if not exists(script):
        raise DcosError(
            f"this is not a DC/OS master ({script} does not exist); give "
            + either("--endpoints or --data-dir, or --root DIR", "`root`, or use the functions of dcos_etcd itself")
        )
    try:
        result = run_program([script], _DETECT_IP_TIMEOUT, text=True)
    except subprocess.TimeoutExpired:
        raise DcosError(f"{script} did not finish within {_DETECT_IP_TIMEOUT} s") from None
    except OSError as error:
        raise DcosError(f"{script} could not be run: {error.strerror}") from None
    if result.returncode != 0:
        raise DcosError(
            f"{script} exited with status {result.returncode}: {result.stderr.strip() or 'no error message'}"
        )
    return parse_ipv4(result.stdout.strip(), str(script))


def parse_ipv4(text: str, source_name: str) -> str:
    """Check that a text is an IPv4 address, and return it in normal form. `source_name` is named in the error.

    IPv6 is not supported, because DC/OS writes peer URLs as `https://ADDRESS:2380`, without brackets.
    """
    try:
        parsed = ipaddress.ip_address(text)
    except ValueError:
        raise DcosError(f"{source_name} says {text!r}, which is not an IP address") from None
    if parsed.version != 4:  # noqa: PLR2004
        raise DcosError(f"{source_name} says {text}: the start script of etcd supports only IPv4 addresses")
    return str(parsed)


def _read_config(config_path: Path) -> tuple[bool, int | None]:
    """Return whether this is DC/OS Enterprise, and the number of masters if it is set.

    `num_masters` is a string in the configuration. DC/OS sets it if the operator lists the masters.
    """
    try:
        config = json.loads(config_path.read_bytes())
        variant = config["dcos_variant"]
    except OSError as error:
        raise DcosError(
            f"{config_path}: {error.strerror}; this file is needed to find out whether DC/OS is open or enterprise"
        ) from None
    except ValueError, KeyError, TypeError:
        raise DcosError(f"{config_path} does not contain dcos_variant (open or enterprise)") from None
    if variant not in ("open", "enterprise"):
        raise DcosError(f"{config_path}: dcos_variant is {variant!r}, which is neither open nor enterprise")
    number = str(config.get("num_masters", ""))
    return bool(variant == "enterprise"), int(number) if number.isdecimal() else None


def etcd_owner(master: LocalMaster) -> tuple[int, int]:
    """Return the ids of the user and the group `dcos_etcd`.

    If `master.root` is not `/`, the ids are read from the files `etc/passwd` and `etc/group` below it.
    """
    user = system.find_user(master.root, USER)
    if user is None:
        where = "this machine" if master.root == Path("/") else master.root / "etc/passwd"
        raise DcosError(f"{where} has no user {USER}, which must own the files of etcd")
    group = system.find_group(master.root, USER)
    return user[0], user[1] if group is None else group
