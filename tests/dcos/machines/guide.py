"""Reads the steps of the guide for DC/OS operators, and prepares the masters for them."""

from __future__ import annotations

from collections.abc import Callable

from support.docs.documents import group_code_blocks, read_code_blocks
from support.docs.runbook import BACKUP, read_runbook
from support.machines.bed import BACKUPS, COMMAND, DCOS_SHELL, PROGRAMS, DcosTestBed, Master
from support.machines.hosts import BUNDLE
from support.paths import ROOT

GUIDE = ROOT / "docs" / "guide" / "dcos.md"

ARCHIVE = f"{BACKUPS}/etcd-backup.tar.gz"

MASTERS_BY_COMMENT: dict[str, Callable[[DcosTestBed], list[Master]]] = {
    "# on the leading master": lambda bed: [bed.leader],
    "# on one master": lambda bed: bed.masters[:1],
    "# on every master": lambda bed: bed.masters,
}


def read_steps() -> list[tuple[str, str]]:
    """Return the first line and the commands of each block of the guide. That line names the masters to run it on."""
    install, *others = (block for block in read_code_blocks(GUIDE) if block.is_remote)
    texts = [block.text.replace(BACKUP, ARCHIVE) for block in (install, *read_runbook("dcos"), *others)]
    return [(text.partition("\n")[0], text) for text in texts]


def read_emergency_step(heading: str) -> str:
    """Return the commands below a heading of the emergency page, changed as that page says for DC/OS and for a file."""
    blocks = group_code_blocks(GUIDE.with_name("emergency.md"))[heading]
    text = "".join(block.text for block in blocks if block.is_remote)
    text = text.replace("dcos-etcdctl", f"{DCOS_SHELL} dcos-etcdctl")
    return text.replace("m1", "172.16.0.11").replace("/var/backups/etcd/", ARCHIVE)


def prepare_installation(master: Master) -> None:
    """Make DC/OS's own tool the command, and copy our bundle and the script of the guide to the master."""
    master.machine.run_checked("ln", "-sfn", f"{PROGRAMS}/dcos-etcdctl", COMMAND)
    directory, name = BUNDLE.rsplit("/", 1)
    master.machine.run_checked("tar", "-cJf", f"{BACKUPS}/{name}.tar.xz", "-C", directory, "--remove-files", name)
    for block in read_code_blocks(GUIDE):
        if block.file:
            master.path(f"{BACKUPS}/{block.file}").write_text(block.text)
