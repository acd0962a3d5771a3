"""A fake DC/OS master in a temporary root directory, and a fake Mesos-DNS."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import dcos_etcd
from dcos_etcd import dcos
from support.file_trees import FileState, read_tree
from support.stores.http_server import FixedAnswerServer

MASTERS = ("10.93.0.1", "10.93.0.2", "10.93.0.3")
OWNER = (4242, 4343)
UNREACHABLE_URL = "http://127.0.0.1:9/"


class FakeMesosDns(FixedAnswerServer):
    """An HTTP server that answers like Mesos-DNS, with the list of masters that a test sets."""

    def set_masters(self, *addresses: str) -> None:
        self.answer = json.dumps([{"host": "master.mesos.", "ip": address} for address in addresses])


class FakeMaster:
    """A root directory with the files of a DC/OS master."""

    def __init__(self, root: Path, address: str = MASTERS[0], variant: str = "open") -> None:
        self.root = root
        self.write("opt/mesosphere/bin/detect_ip", f"#!/bin/sh\necho {address}\n", 0o755)
        self.write_config(dcos_variant=variant)
        self.write("etc/passwd", f"root:x:0:0::/:/bin/sh\ndcos_etcd:x:{OWNER[0]}:99::/:/bin/false\n")
        self.write("etc/group", f"root:x:0:\ndcos_etcd:x:{OWNER[1]}:\n")
        self.set_unit_state("inactive")
        self.state_dir = root / "var/lib/dcos/etcd"
        self.data_dir = self.state_dir / "default.etcd"
        self.state_dir.mkdir(parents=True)

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def write_config(self, **settings: str) -> None:
        """Write the DC/OS configuration. By default it does not contain the number of masters."""
        self.write("opt/mesosphere/etc/expanded.config.json", json.dumps({"dcos_variant": "open", **settings}))

    def set_unit_state(self, state: str) -> None:
        self.write("usr/bin/systemctl", f"#!/bin/sh\necho {state}\ntest {state} = active\n", 0o755)

    def write_initial_nodes(self, *addresses: str) -> None:
        text = ",".join(f"etcd-{address}=https://{address}:2380" for address in addresses)
        self.write("var/lib/dcos/etcd/initial-nodes", text)

    def write_old_member(self) -> None:
        """Write an old member: an empty log file, a database, certificates, `initial-nodes` and `initial-state`."""
        self.write_initial_nodes(*MASTERS)
        self.write("var/lib/dcos/etcd/initial-state", "existing")
        for path in ("member/snap/db", "member/wal/0000000000000000-0000000000000000.wal", "fixtures/client/key.pem"):
            self.write(f"var/lib/dcos/etcd/default.etcd/{path}", f"old {path}", 0o600)

    def restore_old_data(self, archive: Path, *masters: str) -> None:
        """Restore an archive as the old data, with these masters as members."""
        dcos_etcd.restore(
            archive,
            data_dir=self.data_dir,
            name=f"etcd-{masters[0]}",
            initial_cluster={f"etcd-{ip}": f"https://{ip}:2380" for ip in masters},
        )

    def read_state_dir(self) -> dict[str, FileState]:
        return read_tree(self.state_dir)

    def read_text(self, name: str) -> str:
        return (self.state_dir / name).read_text()

    def list_old_data_dirs(self) -> list[str]:
        return sorted(path.name for path in self.state_dir.iterdir() if path.name.startswith("default.etcd.old-"))


def restore_on_master(machine: FakeMaster, archive: Path, **options: Any) -> dcos_etcd.RestoreReport:
    return dcos.restore(archive, root=machine.root, **options)
