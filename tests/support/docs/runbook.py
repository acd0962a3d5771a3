"""Reads the runbook for a restore by hand, as an operator of one platform follows it."""

import re
from dataclasses import replace
from typing import NamedTuple

from support.docs.documents import CodeBlock, group_code_blocks
from support.machines.bed import DCOS_SHELL
from support.paths import ROOT

BACKUP = "/root/etcd.tar.zst"


class Runbook(NamedTuple):
    save: CodeBlock
    copy: CodeBlock
    stop: CodeBlock
    restore: CodeBlock
    start: CodeBlock
    check: CodeBlock


def for_kubeadm(block):
    return replace(block, text=re.sub(r"\bm(\d)\b", r"cp\1", block.text).replace(" --owner etcd", ""))


def for_dcos(block):
    text = block.text.replace("# on m1", "# on the leading master").replace("# on every member", "# on every master")
    return replace(block, text=text.replace("dcos-etcdctl", f"{DCOS_SHELL} dcos-etcdctl"))


def read_runbook(platform):
    """Return the blocks for `systemd`, `dcos` or `kubeadm`, changed as the text says for that platform."""
    blocks = group_code_blocks(ROOT / "docs/guide/restore.md")["Restore all members"]
    save, copy, stop, stop_dcos, stop_pods, restore, restore_dcos, start, start_dcos, start_pods, check = blocks
    return {
        "systemd": Runbook(save, copy, stop, restore, start, check),
        "dcos": Runbook(for_dcos(save), for_dcos(copy), stop_dcos, restore_dcos, start_dcos, for_dcos(check)),
        "kubeadm": Runbook(*map(for_kubeadm, (save, copy, stop_pods, restore, start_pods, check))),
    }[platform]
