"""A test bed of DC/OS masters: separate machines with real paths and real etcd, and stand-ins for the rest of DC/OS."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import ssl
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import trustme

from support.etcd.diagnosing import run_until_accepted
from support.etcd.gateway import ClusterState, Gateway, hash_kv
from support.etcd.releases import find_etcd
from support.machines.hosts import OWNER, EtcdMachine, MachineGroup
from support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Sequence

STATE = "/var/lib/dcos/etcd"
DATA_DIR = f"{STATE}/default.etcd"
NODES = f"{STATE}/initial-nodes"
CLUSTER_STATE = f"{STATE}/initial-state"
BACKUPS = "/var/lib/dcos/backup"
"""The directory for the archives of the operator. DC/OS does not use it."""

NETWORK = "172.16.0"
"""The first three bytes of the addresses of the masters."""

LEADER = "master.dcos.thisdcos.directory"
MESOS_DNS = "http://127.0.0.1:8123/v1/hosts/master.mesos"
CA = "/run/dcos/pki/CA/ca-bundle.crt"
CLIENT_CERT = "/run/dcos/pki/tls/certs/etcd-client-root.crt"
CLIENT_KEY = "/run/dcos/pki/tls/private/etcd-client-root.key"
SERVER_CERT = "/run/dcos/pki/tls/certs/etcd-server.crt"
SERVER_KEY = "/run/dcos/pki/tls/private/etcd-server.key"

INSPECTOR = ("inspector", "secret")
"""A user with a password, because the JSON gateway of etcd does not accept the users of client certificates."""

PROGRAMS = "/opt/mesosphere/active/etcd/bin"

DCOS_SHELL = "/opt/mesosphere/bin/dcos-shell"
"""The program of DC/OS that runs a command with the environment variables of DC/OS."""

COMMAND = "/opt/mesosphere/bin/dcos-etcdctl"
"""The link that DC/OS creates to its own tool, and that our installation changes."""

OWN_TOOL_OUTPUT = "the tool of DC/OS\n"
"""The output of the stand-in for DC/OS's own `dcos-etcdctl`."""

USER = "dcos_etcd"
UNIT = "dcos-etcd"

STAND_INS = Path(__file__).with_name("stand_ins")

RELEASE_LINE = "3.4"
"""The etcd release line of DC/OS."""

Variant = Literal["open", "enterprise"]


class Master(EtcdMachine):
    """One master of a test bed."""

    unit = UNIT
    data_dir = DATA_DIR

    def __init__(self, bed: DcosTestBed, number: int) -> None:
        ip = bed.ips[number - 1]
        super().__init__(bed, ip, f"etcd-{ip}")
        self.bed = bed
        self.peer_url = f"https://{self.ip}:2380"
        scheme = "https" if bed.variant == "enterprise" else "http"
        self.client_url = f"{scheme}://{self.ip}:2379"
        self.client_urls = [self.client_url, f"{scheme}://localhost:2379"]
        self.metrics_url = f"{scheme}://127.0.0.1:2379/metrics"
        self.tls_context = bed.certificates.context if bed.certificates else None
        self._write_master_files()
        self._write_settings(scheme)
        programs = {f"{PROGRAMS}/{path.name}": path for path in (bed.release.etcd, bed.release.etcdctl)}
        self.boot(programs, path=f"/opt/mesosphere/bin:{PROGRAMS}:/usr/sbin:/usr/bin:/sbin:/bin")

    def start_daemons(self) -> None:
        self.start_mesos_dns()

    # Creation

    def _write_master_files(self) -> None:
        """Write the configuration and the programs of a master."""
        bed = self.bed
        config = {"dcos_variant": bed.variant, "num_masters": str(len(bed.ips)), "cluster_name": "bed"}
        self.write("/opt/mesosphere/etc/expanded.config.json", json.dumps(config))
        self.write("/opt/mesosphere/bin/detect_ip", f"#!/bin/sh\necho {self.ip}\n", 0o755)
        self.install(STAND_INS / f"{UNIT}.service", f"/etc/systemd/system/{UNIT}.service", 0o644)
        self.install(STAND_INS / "dcos-shell", DCOS_SHELL)
        self._write_libraries_of_dcos()
        self.write(
            "/opt/mesosphere/bin/python", f'#!/bin/sh\nunset LD_LIBRARY_PATH\nexec {sys.executable} "$@"\n', 0o755
        )
        self.write(f"{PROGRAMS}/dcos-etcdctl", f"#!/bin/sh\necho {OWN_TOOL_OUTPUT}", 0o755)
        self.link_command(COMMAND)
        for script in ("etcd.sh", "etcd_discovery.sh"):
            self.install(STAND_INS / script, f"{PROGRAMS}/{script}")
        self.write_users(USER)
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{self.ip} {self.name}\n{bed.ips[0]} {LEADER} leader.mesos\n")
        for directory in (STATE, BACKUPS, "/run/dcos"):
            self.host_path(directory).mkdir(parents=True, exist_ok=True)
        os.chown(self.host_path(STATE), OWNER, OWNER)

    def _write_settings(self, scheme: str) -> None:
        self.settings = {
            "CLIENT_SCHEME": scheme,
            "ETCD_HEARTBEAT_INTERVAL": "20" if len(self.bed.ips) == 1 else "100",
            # A single member waits up to this time at each start.
            "ETCD_ELECTION_TIMEOUT": "100" if len(self.bed.ips) == 1 else "1000",
            # Without these two, a busy disk or a member that starts can cause an election.
            "ETCD_UNSAFE_NO_FSYNC": "true",
            "ETCD_PRE_VOTE": "true",
            # Otherwise a cluster must be healthy for five seconds before its members can change.
            "ETCD_STRICT_RECONFIG_CHECK": "false",
            "ETCD_BCRYPT_COST": "4",
        }
        if self.bed.certificates:
            self.bed.certificates.write_to(self)
            for kind in ("", "PEER_"):
                self.settings |= {
                    f"ETCD_{kind}CERT_FILE": SERVER_CERT,
                    f"ETCD_{kind}KEY_FILE": SERVER_KEY,
                    f"ETCD_{kind}TRUSTED_CA_FILE": CA,
                    f"ETCD_{kind}CLIENT_CERT_AUTH": "true",
                }
        self.configure()

    def _write_libraries_of_dcos(self) -> None:
        """Write shared libraries and Python modules that stop every program that loads them."""
        for library in ("libcrypto.so.3", "libffi.so.8", "libm.so.6", "libz.so.1"):
            self.write(f"/opt/mesosphere/lib/{library}", "not a library")
        for module in ("dataclasses", "rich"):
            self.write(f"/opt/mesosphere/lib/python3.6/site-packages/{module}.py", "raise ImportError")

    def path(self, path: str | Path) -> Path:
        """Return the path on the host for any file of the running machine."""
        return self.machine.path(path)

    def configure(self, **settings: str) -> None:
        """Change environment variables of the unit for the next start."""
        self.settings |= settings
        self.write("/opt/mesosphere/etc/etcd.env", "".join(f"{k}='{v}'\n" for k, v in self.settings.items()))

    def start_mesos_dns(self) -> None:
        """Start the stand-in for Mesos-DNS, which lists all masters."""
        start = 'setsid "$@" < /dev/null > /run/dcos/mesos-dns.log 2>&1 & echo $! > /run/dcos/mesos-dns.pid'
        program = STAND_INS / "mesos_dns.py"
        self.machine.run_checked("sh", "-c", start, "sh", sys.executable, "-I", "-S", program, *self.bed.ips)
        wait_until(self._query_mesos_dns)

    def _query_mesos_dns(self) -> str | None:
        with contextlib.suppress(OSError):
            return self.machine.get(MESOS_DNS)
        return None

    def stop_mesos_dns(self) -> None:
        self.machine.run_checked("sh", "-c", "kill $(cat /run/dcos/mesos-dns.pid)")

    # Commands of an operator

    def run_cli(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        """Run `dcos-etcdctl` and return its output and exit status."""
        return self.machine.run(DCOS_SHELL, "dcos-etcdctl", *words)

    def run_cli_checked(self, *words: str | Path) -> str:
        """Run `dcos-etcdctl`, which must succeed, and return its output."""
        return run_until_accepted(lambda: self.run_cli(*words))

    def python(self, program: str, *arguments: str) -> Any:
        """Run a Python program and return the value of its variable `result`, which must be serializable as JSON."""
        shown = "\nimport json as _json\nprint('\\n' + _json.dumps(result))"
        return json.loads(self.machine.run_checked(sys.executable, "-c", program + shown, *arguments).splitlines()[-1])

    def etcdctl(self, *words: str) -> str:
        """Run etcdctl with the etcd of this master, and repeat it after temporary errors."""
        flags = [f"--endpoints={self.client_url}", "--dial-timeout=5s", "--command-timeout=20s"]
        if self.bed.certificates:
            flags += [f"--cacert={CA}", f"--cert={CLIENT_CERT}", f"--key={CLIENT_KEY}"]
        return run_until_accepted(lambda: self.machine.run("etcdctl", *flags, *words))

    def etcdctl_json(self, *words: str) -> Any:
        """Run etcdctl with `--write-out=json` and return the parsed output."""
        return json.loads(self.etcdctl("--write-out=json", *words))

    def connect(self) -> Gateway:
        """Connect to the JSON gateway of the etcd of this master."""
        connection = self.machine.open_connection(self.client_url.replace(self.ip, "127.0.0.1"), self.tls_context)
        return Gateway(connection, INSPECTOR if self.bed.certificates else None)

    def read_state(self) -> ClusterState:
        """Read the content of the cluster from the etcd of this master."""
        return self.connect().read_state()

    def hash_kv(self, revision: int) -> tuple[int, int]:
        """Return the hash of the key space at a revision, and the compact revision."""
        context = self.tls_context or ssl._create_unverified_context()  # noqa: S323 - self-signed
        return hash_kv(self.machine.open_connection(self.peer_url, context), revision)

    def member_list(self) -> list[dict[str, Any]]:
        """Return the member list from the etcd of this master, sorted by name."""
        # etcd 3.4 returns the local list of one member. A read makes this member apply all earlier changes.
        self.connect().read_revision()
        members: list[dict[str, Any]] = self.etcdctl_json("member", "list")["members"]
        return sorted(members, key=lambda member: str(member.get("name", "")))

    # The unit

    def has_exited(self) -> bool:
        shown = self.systemctl("show", "--property=SubState,ExecMainCode", UNIT).split()
        return "SubState=auto-restart" in shown and "ExecMainCode=0" not in shown

    def start(self, *, wait: bool = False) -> None:
        """Start the unit, and with `wait` also wait until etcd is ready."""
        self.systemctl("start", "--no-block", UNIT)
        if wait:
            self.wait()

    def stop(self) -> None:
        self.systemctl("stop", UNIT)

    def kill(self) -> None:
        """Kill etcd with SIGKILL. It is not started again."""
        self.crash(UNIT)

    def lose_data(self) -> None:
        """Delete the data directory, to simulate a disaster."""
        shutil.rmtree(self.path(DATA_DIR), ignore_errors=True)

    def write_start_files(self, masters: Sequence[Master], state: Literal["new", "existing"]) -> None:
        """Write `initial-nodes` and `initial-state`, as the discovery of DC/OS does."""
        text = ",".join(f"{master.name}={master.peer_url}" for master in masters)
        for path, content in ((NODES, text), (CLUSTER_STATE, state)):
            file = self.path(path)
            file.write_text(content)
            os.chown(file, OWNER, OWNER)


class DcosTestBed(MachineGroup[Master]):
    """The masters of one DC/OS cluster, as a context manager.

    Args:
        directory: The directory for all files of the masters.
        masters: The number of masters.
        certificates: The certificates of the enterprise variant, or `None` for the open variant.
    """

    def __init__(self, directory: Path, masters: int = 3, certificates: Certificates | None = None) -> None:
        self.release = find_etcd(RELEASE_LINE)
        self.variant: Variant = "enterprise" if certificates else "open"
        self.ips = [f"{NETWORK}.{10 + number}" for number in range(1, masters + 1)]
        self.certificates = certificates
        super().__init__(directory, masters, lambda number: Master(self, number))
        self.masters = self.machines

    @property
    def leader(self) -> Master:
        """The leading master, which `master.dcos.thisdcos.directory` resolves to."""
        return self.masters[0]

    def start(self) -> None:
        """Start etcd on all masters and wait until it is ready."""
        self.run_on_each(Master.start)
        self.wait()

    def stop(self) -> None:
        """Stop etcd on all masters. The leader is the last one, or it would wait seconds for a successor."""
        for master in sorted(self.masters, key=Master.is_leader):
            master.stop()

    def enable_discovery(self) -> None:
        """Let DC/OS add a master to the cluster if its etcd starts without data."""
        for master in self.masters:
            master.configure(REGISTERED_MASTERS=" ".join(self.ips))

    def create_cluster(self) -> None:
        """Create a cluster like DC/OS: the first master starts a cluster, and the others join it one by one."""
        first = self.masters[0]
        for count, master in enumerate(self.masters, 1):
            if master is not first:
                first.etcdctl("member", "add", master.name, f"--peer-urls={master.peer_url}")
            master.write_start_files(self.masters[:count], "new" if master is first else "existing")
            master.start(wait=True)
        if self.variant == "enterprise":
            first.etcdctl("user", "add", "root", "--no-password")
            first.etcdctl("role", "add", "root")
            first.etcdctl("user", "add", ":".join(INSPECTOR))
            for user in ("root", INSPECTOR[0]):
                first.etcdctl("user", "grant-role", user, "root")
            first.etcdctl("auth", "enable")


def copy_tree(source: Path, target: Path) -> None:
    """Copy a directory with owners and modes. Preallocated files become sparse."""
    target.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "-a", "--sparse=always", "--reflink=auto", "--", source, target], check=True)


class Certificates:
    """The certificate authority of an enterprise cluster, and its certificates."""

    def __init__(self) -> None:
        self.authority = trustme.CA()
        self._issue_client_certificate()

    def _issue_client_certificate(self) -> None:
        self.client = self.authority.issue_cert("client.dcos", common_name="root")
        self.context = ssl.create_default_context(cadata=self.authority.cert_pem.bytes().decode())
        """An SSL context with a client certificate that belongs to no user."""
        # The JSON gateway rejects certificates with a common name. The peer port checks the client's address.
        addresses = [f"{NETWORK}.{number}" for number in range(11, 16)]
        with self.authority.issue_cert(*addresses).private_key_and_cert_chain_pem.tempfile() as path:
            self.context.load_cert_chain(path)

    def __getstate__(self) -> tuple[bytes, bytes]:
        return self.authority.cert_pem.bytes(), self.authority.private_key_pem.bytes()

    def __setstate__(self, state: tuple[bytes, bytes]) -> None:
        self.authority = trustme.CA.from_pem(*state)
        self._issue_client_certificate()

    def write_to(self, master: Master) -> None:
        """Write the certificates to a master, as the DC/OS bootstrap does at each start of a unit."""
        names = (master.ip, "127.0.0.1", "localhost", LEADER)
        server = self.authority.issue_cert(*names, common_name="etcd-server")
        owned = {SERVER_CERT: server.cert_chain_pems[0], SERVER_KEY: server.private_key_pem}
        others = {
            CA: self.authority.cert_pem,
            CLIENT_CERT: self.client.cert_chain_pems[0],
            CLIENT_KEY: self.client.private_key_pem,
        }
        for path, pem in {**owned, **others}.items():
            master.write(path, pem.bytes().decode(), 0o600 if path.endswith(".key") else 0o644)
            if path in owned:
                os.chown(master.host_path(path), OWNER, OWNER)
