"""Each command as it is first typed, and what it prints beside a plain etcd."""

import dcos_etcd
from dcos_etcd.cli._parsing.parser import build_command_parser
from dcos_etcd.testing import Cluster
from support.etcd.flags import QUICK_START
from support.kubernetes.values import config_map

VALUES = {
    "PATH": "etcd.tar.zst",
    "A": "etcd.tar.zst",
    "B": "etcd.tar.zst",
    "REPO": "backups",
    "NEW_FILE": "new.db",
    "FILE": "new",
    "NAME": "default",
    "KEY": "/app/name",
    "P": "/app/",
    "TEXT": "upgrade",
    "SHELL": "bash",
}
"""The value of each required argument, by its name in the help."""

WRITERS = ("backup", "record")
"""These commands start in an empty directory. The others find their backups there."""

SERVICES = ("record", "serve")
"""These commands run until they get a signal."""

OUTCOMES = {
    "backup": (0, "endpoint:      http://127.0.0.1:2379"),
    "record": (0, "backup: backups/snapshots/"),
    "copy": (2, "ORIGINAL and COPY are required"),
    "list": (0, "-r3-"),
    "prune": (2, "--dry-run or --yes is needed"),
    "pin": (2, "for the names, run: dcos-etcdctl list backups/"),
    "unpin": (2, "for the names, run: dcos-etcdctl list backups/"),
    "diagnostic": (0, "| default  | leader |"),
    "check": (0, "healthy\n"),
    "status": (0, "|        3 |          2 |"),
    "verify": (0, "verdict:       valid"),
    "drill": (0, " can be restored"),
    "recover": (2, "--dry-run or --yes is needed"),
    "replace-member": (2, "--dry-run or --yes is needed"),
    "restore": (0, "restored default to default.etcd"),
    "export": (0, "new.db (db)"),
    "files": (0, "files:  none"),
    "defrag": (2, "--dry-run or --yes is needed"),
    "log": (0, "/app/name created"),
    "revert": (2, "--dry-run or --yes is needed"),
    "diff": (0, "verdict:     equal"),
    "put-back": (2, "--dry-run or --yes is needed"),
    "keys": (0, "/app/name"),
    "get": (0, "shop"),
    "stats": (0, "/registry/"),
    "objects": (0, "ConfigMap"),
    "serve": (0, "Ctrl-C stops the server"),
    "install-etcd": (0, "would download https://"),
    "completion": (0, "complete "),
    "agent": (0, ""),
    # The second attempts, with the argument that the first one has asked for.
    "prune --dry-run": (2, "pass at least one of --keep-last"),
    "recover --dry-run": (2, "give one of PATH"),
    "replace-member --dry-run": (2, "name them with --hosts"),
    "revert --dry-run": (2, "choose the changes with --revisions or --since"),
    "defrag --dry-run": (0, "to carry out this plan, replace --dry-run"),
    "prune --keep-last=1 --dry-run": (0, "kept:      1"),
    "recover etcd.tar.zst --dry-run": (1, "no etcd was found on this machine"),
    "defrag --yes": (0, "defragmented"),
    "revert --revisions=2 --dry-run": (2, "http://127.0.0.1:2379 is not the cluster that the backup was taken from"),
    "put-back --yes": (0, "created:         1"),
}
"""The exit status, and a part of the output."""


def write_backups(directory):
    with Cluster.restored({"/app/name": "shop", **config_map("settings")}, extra_args=QUICK_START) as cluster:
        for path in ("etcd.tar.zst", "backups/"):
            dcos_etcd.backup(f"{directory}/{path}", **cluster.access)
    return directory


def list_required(command):
    # No test downloads from the internet.
    words = ["--dry-run"] if command == "install-etcd" else []
    for action in build_command_parser(command)._actions:
        if action.required and action.nargs != "*":
            words += [*action.option_strings[:1], VALUES[action.metavar]]
    return words
