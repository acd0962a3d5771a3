"""A test bed of DC/OS masters: separate machines with real paths and real etcd, and stand-ins for the rest of DC/OS."""

from __future__ import annotations

import contextlib
import grp
import json
import os
import pwd
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, TypeVar

import dcos_etcd
from dcos.namespaces import Machine, MachineError, Switch
from dcos_etcd.testing import CommandFailedError, EtcdBinaries, NotReadyError
from gateway import ClusterState, Gateway, hash_kv

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")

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

BUNDLE = f"/opt/dcos-etcd-{dcos_etcd.__version__}-linux-x86_64"
"""The directory of our bundle. It contains the real launcher, and the Python that runs the tests."""

COMMAND = "/opt/mesosphere/bin/dcos-etcdctl"
"""The link that DC/OS creates to its own tool, and that our installation changes."""

OWN_TOOL_OUTPUT = "the tool of DC/OS\n"
"""The output of the stand-in for DC/OS's own `dcos-etcdctl`."""

LAUNCHER = Path(__file__).parents[2] / "tools" / "launcher.sh"

USER = "dcos_etcd"
UNIT = "dcos-etcd"

STAND_INS = Path(__file__).with_name("stand_ins")

READY_TIMEOUT = 60.0
"""Seconds to wait until members have a leader."""

UNIT_INTERVAL = 0.2
"""Seconds between two checks of the unit state. Each check starts several processes."""

Variant = Literal["open", "enterprise"]


def find_unused_id() -> int:
    """Return a number that the host uses neither as a user id nor as a group id."""
    taken = {user.pw_uid for user in pwd.getpwall()} | {group.gr_gid for group in grp.getgrall()}
    return next(number for number in range(61_000, 65_000) if number not in taken)


OWNER = find_unused_id()
"""User and group id of `dcos_etcd` on the masters."""


class Master:
    """One master of a test bed."""

    def __init__(self, bed: DcosTestBed, number: int) -> None:
        self.bed = bed
        self.ip = f"{NETWORK}.{10 + number}"
        self.name = f"etcd-{self.ip}"
        self.directory = bed.directory / f"master{number}"
        self.peer_url = f"https://{self.ip}:2380"
        scheme = "https" if bed.variant == "enterprise" else "http"
        self.client_url = f"{scheme}://{self.ip}:2379"
        self.client_urls = [self.client_url, f"{scheme}://localhost:2379"]
        self._write_master_files(scheme)
        self.machine = Machine(
            f"master{number}",
            self.directory,
            own=["/opt/mesosphere", "/run/dcos", "/var/lib/dcos"],
            binds={
                **{f"{PROGRAMS}/{path.name}": path for path in (bed.release.etcd, bed.release.etcdctl)},
                **self._system_files(),
            },
            environment=self._environment(),
        )
        bed.switch.connect(self.machine, self.ip)
        self.start_mesos_dns()

    # Creation

    def _write_master_files(self, scheme: str) -> None:
        """Write the configuration, the programs and the certificates of a master."""
        bed = self.bed
        config = {"dcos_variant": bed.variant, "num_masters": str(len(bed.ips)), "cluster_name": "bed"}
        self._write("/opt/mesosphere/etc/expanded.config.json", json.dumps(config))
        self._write("/opt/mesosphere/bin/detect_ip", f"#!/bin/sh\necho {self.ip}\n", 0o755)
        self._copy(STAND_INS / "systemctl", "/opt/mesosphere/bin/systemctl")
        self._copy(STAND_INS / "dcos-shell", DCOS_SHELL)
        self._write_libraries_of_dcos()
        self._write(
            "/opt/mesosphere/bin/python", f'#!/bin/sh\nunset LD_LIBRARY_PATH\nexec {sys.executable} "$@"\n', 0o755
        )
        self._write(f"{PROGRAMS}/dcos-etcdctl", f"#!/bin/sh\necho {OWN_TOOL_OUTPUT}", 0o755)
        self._copy(LAUNCHER, f"{BUNDLE}/bin/dcos-etcdctl")
        # The source code belongs to the host, so Python must not write compiled files.
        self._write(f"{BUNDLE}/python/bin/python3", f'#!/bin/sh\nexec {sys.executable} -B "$@"\n', 0o755)
        self.host_path(COMMAND).symlink_to(f"{BUNDLE}/bin/dcos-etcdctl")
        for program in ("etcd", "etcdctl"):
            self._write(f"{PROGRAMS}/{program}", "")
        for script in ("etcd.sh", "etcd_discovery.sh"):
            self._copy(STAND_INS / script, f"{PROGRAMS}/{script}")
        self.settings = {
            "CLIENT_SCHEME": scheme,
            # Short elections make tests faster, but they must take longer than a slow disk write.
            "ETCD_HEARTBEAT_INTERVAL": "100",
            "ETCD_ELECTION_TIMEOUT": "1000",
        }
        if bed.certificates:
            bed.certificates.write_to(self)
            for kind in ("", "PEER_"):
                self.settings |= {
                    f"ETCD_{kind}CERT_FILE": SERVER_CERT,
                    f"ETCD_{kind}KEY_FILE": SERVER_KEY,
                    f"ETCD_{kind}TRUSTED_CA_FILE": CA,
                    f"ETCD_{kind}CLIENT_CERT_AUTH": "true",
                }
        self.configure()
        self._write(
            "/etc/passwd",
            f"{Path('/etc/passwd').read_text()}{USER}:x:{OWNER}:{OWNER}::/opt/mesosphere:/bin/false\n",
        )
        self._write("/etc/group", f"{Path('/etc/group').read_text()}{USER}:x:{OWNER}:\n")
        self._write("/etc/nsswitch.conf", "passwd: files\ngroup: files\nshadow: files\nhosts: files\n")
        self._write("/etc/resolv.conf", "")
        self._write("/etc/hosts", f"127.0.0.1 localhost\n{bed.ips[0]} {LEADER} leader.mesos\n")
        for directory in (STATE, BACKUPS, "/run/dcos"):
            self.host_path(directory).mkdir(parents=True, exist_ok=True)
        os.chown(self.host_path(STATE), OWNER, OWNER)

    def _write_libraries_of_dcos(self) -> None:
        """Write shared libraries and Python modules that stop every program that loads them."""
        for library in ("libcrypto.so.3", "libffi.so.8", "libm.so.6", "libz.so.1"):
            self._write(f"/opt/mesosphere/lib/{library}", "not a library")
        for module in ("dataclasses", "rich"):
            self._write(f"/opt/mesosphere/lib/python3.6/site-packages/{module}.py", "raise ImportError")

    def _system_files(self) -> dict[str, Path]:
        """Return the files that replace files of the host, such as /etc/passwd."""
        wanted = {f"/etc/{name}": self.host_path(f"/etc/{name}") for name in SYSTEM_FILES}
        for path in ("/usr/bin/systemctl", "/bin/systemctl"):
            wanted[path] = self.host_path("/opt/mesosphere/bin/systemctl")
        # Skip names that the host does not have, and second names of the same file.
        return {target: source for target, source in wanted.items() if Path(target).exists() and not _is_alias(target)}

    def _environment(self) -> dict[str, str]:
        return {
            "PATH": "/opt/mesosphere/bin:/opt/mesosphere/active/etcd/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "HOME": "/root",
            "LANG": "C.UTF-8",
            # The source code belongs to the host.
            "PYTHONDONTWRITEBYTECODE": "1",
            "PYTHONPATH": str(Path(dcos_etcd.__file__).parent.parent),
        }

    def host_path(self, path: str) -> Path:
        """Return the path on the host for a file in `/opt/mesosphere`, `/run/dcos`, `/var/lib/dcos` or `/etc`.

        It works even if the machine is stopped. For file systems that are mounted in the machine, use `path`.
        """
        return Path(f"{self.directory}{path}")

    def path(self, path: str | Path) -> Path:
        """Return the path on the host for any file of the running machine."""
        return self.machine.path(path)

    def _write(self, path: str, text: str, mode: int = 0o644) -> None:
        # The file is not replaced, because it may be bound to another path.
        file = self.host_path(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def _copy(self, source: Path, path: str) -> None:
        self._write(path, source.read_text(), 0o755)

    def configure(self, **settings: str) -> None:
        """Change environment variables of the unit for the next start."""
        self.settings |= settings
        self._write("/opt/mesosphere/etc/etcd.env", "".join(f"{k}='{v}'\n" for k, v in self.settings.items()))

    def start_mesos_dns(self) -> None:
        """Start the stand-in for Mesos-DNS, which lists all masters."""
        start = 'setsid "$@" < /dev/null > /run/dcos/mesos-dns.log 2>&1 & echo $! > /run/dcos/mesos-dns.pid'
        program = STAND_INS / "mesos_dns.py"
        self.machine.run_checked("sh", "-c", start, "sh", sys.executable, "-I", "-S", program, *self.bed.ips)
        deadline = time.monotonic() + READY_TIMEOUT
        while True:
            with contextlib.suppress(OSError):
                self.machine.get(MESOS_DNS)
                return
            if time.monotonic() > deadline:
                raise MachineError(f"{self.name}: the stand-in for Mesos-DNS does not answer")
            time.sleep(0.01)

    def stop_mesos_dns(self) -> None:
        self.machine.run_checked("sh", "-c", "kill $(cat /run/dcos/mesos-dns.pid)")

    # Commands of an operator

    def run_cli(self, *words: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
        """Run `dcos-etcdctl` and return its output and exit status."""
        return self.machine.run(DCOS_SHELL, "dcos-etcdctl", *words, **options)

    def run_cli_checked(self, *words: str | Path) -> str:
        """Run `dcos-etcdctl`, which must succeed, and return its output."""
        return self.machine.run_checked(DCOS_SHELL, "dcos-etcdctl", *words)

    def python(self, program: str, *arguments: str) -> Any:
        """Run a Python program and return the value of its variable `result`, which must be serializable as JSON."""
        shown = "\nimport json as _json\nprint('\\n' + _json.dumps(result))"
        return json.loads(self.machine.run_checked(sys.executable, "-c", program + shown, *arguments).splitlines()[-1])

    def etcdctl(self, *words: str | bytes, stdin: bytes = b"", endpoint: str | None = None) -> str:
        """Run etcdctl with the etcd of this master.

        Raises:
            CommandFailedError: The command failed.
        """
        flags = [f"--endpoints={endpoint or self.client_url}", "--dial-timeout=5s", "--command-timeout=20s"]
        if self.bed.certificates:
            flags += [f"--cacert={CA}", f"--cert={CLIENT_CERT}", f"--key={CLIENT_KEY}"]
        spelled = [os.fsdecode(word) for word in words]
        done = self.machine.run("etcdctl", *flags, *spelled, stdin=stdin)
        if done.returncode != 0:
            raise CommandFailedError(
                f"{self.name}: etcdctl {' '.join(spelled)[:200]}", done.returncode, done.stdout, done.stderr
            )
        return done.stdout

    def etcdctl_json(self, *words: str | bytes) -> Any:
        """Run etcdctl with `--write-out=json` and return the parsed output."""
        return json.loads(self.etcdctl("--write-out=json", *words))

    def connect(self) -> Gateway:
        """Connect to the JSON gateway of the etcd of this master."""
        context = self.bed.certificates.context() if self.bed.certificates else None
        url = self.client_url.replace(self.ip, "127.0.0.1")
        return Gateway(self.machine.open_connection(url, context), INSPECTOR if self.bed.certificates else None)

    def read_state(self) -> ClusterState:
        """Read the content of the cluster from the etcd of this master."""
        return self.connect().read_state()

    def hash_kv(self, revision: int) -> tuple[int, int]:
        """Return the hash of the key space at a revision, and the compact revision."""
        context = self.bed.certificates.context() if self.bed.certificates else ssl._create_unverified_context()  # noqa: S323 - self-signed
        return hash_kv(self.machine.open_connection(self.peer_url, context), revision)

    def member_list(self) -> list[dict[str, Any]]:
        """Return the member list from the etcd of this master, sorted by name."""
        # etcd 3.4 returns the local list of one member. A read makes this member apply all earlier changes.
        self.etcdctl("get", "member-list")
        members: list[dict[str, Any]] = self.etcdctl_json("member", "list")["members"]
        return sorted(members, key=lambda member: str(member.get("name", "")))

    # The unit

    def systemctl(self, verb: str) -> subprocess.CompletedProcess[str]:
        return self.machine.run("systemctl", verb, UNIT)

    @property
    def running(self) -> bool:
        """True if etcd is running."""
        return self.systemctl("is-active").returncode == 0

    def start(self, *, wait: bool = False) -> None:
        """Start the unit, and with `wait` also wait until etcd is ready."""
        self.machine.run_checked("systemctl", "start", UNIT)
        if wait:
            self.wait()

    def stop(self) -> None:
        self.machine.run_checked("systemctl", "stop", UNIT)

    def kill(self) -> None:
        """Kill etcd with SIGKILL."""
        self.machine.run_checked("systemctl", "kill", UNIT)

    def ready(self) -> bool:
        """Return whether etcd answers clients and has a leader. The metrics need no user."""
        context = self.bed.certificates.context() if self.bed.certificates else None
        scheme = self.client_url.partition(":")[0]
        try:
            return "\netcd_server_has_leader 1\n" in self.machine.get(f"{scheme}://127.0.0.1:2379/metrics", context)
        except OSError:
            return False

    def wait(self, timeout: float = READY_TIMEOUT) -> None:
        """Wait until etcd is ready.

        Raises:
            NotReadyError: etcd exited, or was not ready in time.
        """
        deadline = time.monotonic() + timeout
        next_look = 0.0
        while not self.ready():
            if time.monotonic() > next_look:
                if not self.running:
                    raise NotReadyError(f"{self.name} exited unexpectedly\n{self.log_tail()}")
                next_look = time.monotonic() + UNIT_INTERVAL
            if time.monotonic() > deadline:
                raise NotReadyError(f"{self.name} was not ready within {timeout:g} s\n{self.log_tail()}")
            time.sleep(0.02)

    def log_tail(self, lines: int = 30) -> str:
        log = self.host_path("/var/lib/dcos/dcos-etcd.log")
        return "\n".join(log.read_text(errors="replace").splitlines()[-lines:]) if log.exists() else "(no log)"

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


def _is_alias(path: str) -> bool:
    return Path(path).parent.resolve() != Path(path).parent


SYSTEM_FILES = ("passwd", "group", "hosts", "nsswitch.conf", "resolv.conf")


class DcosTestBed:
    """The masters of one DC/OS cluster, as a context manager.

    Args:
        directory: The directory for all files of the masters.
        masters: The number of masters.
        release: The etcd release.
        variant: The variant of DC/OS.
        certificates: The certificates for the enterprise variant. By default new ones are created.
    """

    def __init__(
        self,
        directory: Path,
        masters: int,
        release: EtcdBinaries,
        variant: Variant = "open",
        certificates: Certificates | None = None,
    ) -> None:
        self.directory = directory
        self.release = release
        self.variant = variant
        self.ips = [f"{NETWORK}.{10 + number}" for number in range(1, masters + 1)]
        self.certificates = (certificates or Certificates()) if variant == "enterprise" else None
        self.masters: list[Master] = []
        directory.mkdir(parents=True, exist_ok=True)
        self.switch = Switch(directory / "switch")
        try:
            with ThreadPoolExecutor(masters) as pool:
                made = [pool.submit(Master, self, number) for number in range(1, masters + 1)]
            for master in made:
                self.masters.append(master.result())
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop all machines and delete their files."""
        if self.masters:
            self.run_on_masters(lambda master: master.machine.end())
        self.switch.machine.end()
        shutil.rmtree(self.directory, ignore_errors=True)

    @property
    def leader(self) -> Master:
        """The leading master, which `master.dcos.thisdcos.directory` resolves to."""
        return self.masters[0]

    def run_on_masters(self, action: Callable[[Master], T], masters: Iterable[Master] | None = None) -> list[T]:
        """Call a function for all masters in parallel, and return the results in the order of the masters."""
        chosen = self.masters if masters is None else list(masters)
        with ThreadPoolExecutor(len(chosen)) as pool:
            return list(pool.map(action, chosen))

    def start(self, masters: Iterable[Master] | None = None) -> None:
        """Start etcd on masters and wait until it is ready on all of them."""
        self.run_on_masters(Master.start, masters)
        self.run_on_masters(Master.wait, masters)

    def stop(self, masters: Iterable[Master] | None = None) -> None:
        self.run_on_masters(Master.stop, masters)

    def copy_to_other_masters(self, source: Master, path: str) -> None:
        """Copy a file from one master to all others."""
        for master in self.masters:
            if master is not source:
                shutil.copyfile(source.path(path), master.path(path))

    # Creating and copying clusters

    def create_cluster(self) -> None:
        """Create a cluster like DC/OS: the first master starts a cluster, and the others join it one by one."""
        for master in self.masters:
            # Otherwise a cluster must be healthy for five seconds before a member can join.
            master.configure(ETCD_STRICT_RECONFIG_CHECK="false")
        first = self.masters[0]
        for count, master in enumerate(self.masters, 1):
            if master is not first:
                first.etcdctl("member", "add", master.name, f"--peer-urls={master.peer_url}")
            master.write_start_files(self.masters[:count], "new" if master is first else "existing")
            master.start(wait=True)
            master.settings.pop("ETCD_STRICT_RECONFIG_CHECK")
            master.configure()
        if self.variant == "enterprise":
            first.etcdctl("user", "add", "root", "--no-password")
            first.etcdctl("role", "add", "root")
            first.etcdctl("user", "add", ":".join(INSPECTOR))
            for user in ("root", INSPECTOR[0]):
                first.etcdctl("user", "grant-role", user, "root")
            first.etcdctl("auth", "enable")

    def save(self, into: Path) -> None:
        """Stop etcd and copy the state directories of all masters, for `load`."""
        self.stop()
        for number, master in enumerate(self.masters):
            copy_tree(master.path(STATE), into / str(number))

    def load(self, saved: Path) -> None:
        """Replace the state directories by those that `save` copied from a test bed of the same size and variant."""
        for number, master in enumerate(self.masters):
            shutil.rmtree(master.path(STATE))
            copy_tree(saved / str(number), master.path(STATE))


def copy_tree(source: Path, target: Path) -> None:
    """Copy a directory with owners and modes. Preallocated files become sparse."""
    target.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "-a", "--sparse=always", "--reflink=auto", "--", source, target], check=True)


class Certificates:
    """The certificate authority of an enterprise cluster, and its certificates."""

    def __init__(self) -> None:
        import trustme  # noqa: PLC0415 - only the enterprise variant needs it

        self.authority = trustme.CA()
        self._issue_client_certificate()

    def _issue_client_certificate(self) -> None:
        self.client = self.authority.issue_cert("client.dcos", common_name="root")
        self._context = ssl.create_default_context(cadata=self.authority.cert_pem.bytes().decode())
        # The JSON gateway rejects certificates with a common name. The peer port checks the client's address.
        addresses = [f"{NETWORK}.{number}" for number in range(11, 16)]
        with self.authority.issue_cert(*addresses).private_key_and_cert_chain_pem.tempfile() as path:
            self._context.load_cert_chain(path)

    def __getstate__(self) -> tuple[bytes, bytes]:
        return self.authority.cert_pem.bytes(), self.authority.private_key_pem.bytes()

    def __setstate__(self, state: tuple[bytes, bytes]) -> None:
        import trustme  # noqa: PLC0415

        self.authority = trustme.CA.from_pem(*state)
        self._issue_client_certificate()

    def context(self) -> ssl.SSLContext:
        """Return an SSL context with a client certificate that belongs to no user."""
        return self._context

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
            master._write(path, pem.bytes().decode(), 0o600 if path.endswith(".key") else 0o644)
            if path in owned:
                os.chown(master.host_path(path), OWNER, OWNER)
