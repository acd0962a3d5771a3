"""The text of `dcos-etcdctl --help`, and the examples of the commands."""

GROUPS = {
    "back up": {
        "backup": "back up a cluster to a file or repository, once or regularly",
        "record": "record all changes of a cluster in a repository",
        "copy": "bring a second repository up to date, in another place",
        "list": "list the backups in a repository",
        "prune": "delete old backups in a repository",
        "pin": "keep a backup, whatever the rules of 'prune' are",
        "unpin": "let 'prune' delete a pinned backup again",
    },
    "check": {
        "diagnostic": "check the health of a cluster",
        "check": "check that repositories have recent and usable backups",
        "status": "print hash, revision, number of keys and size of a snapshot",
        "verify": "check a snapshot for corruption",
        "drill": "test whether a backup can be restored",
    },
    "restore": {
        "recover": "restore all members of a cluster, or undo a recovery",
        "replace-member": "replace one broken member, while the others serve",
        "restore": "create the data directory of one member from a snapshot",
        "export": "save any point in time as a snapshot file for other tools",
        "files": "list or extract the files that 'backup --include' has saved",
    },
    "maintain": {
        "defrag": "free unused space while the cluster serves, and end NOSPACE",
    },
    "undo a mistake": {
        "log": "list changes by time, with the revert command for each mistake",
        "revert": "undo the changes of some revisions, also in Kubernetes",
        "diff": "compare two snapshots, or a snapshot and a cluster",
        "put-back": "write keys of a snapshot back to a running cluster",
    },
    "examine a backup": {
        "keys": "list the keys in a snapshot",
        "get": "print the value or the history of a key in a snapshot",
        "stats": "count keys, versions and bytes in a snapshot by prefix",
    },
    "Kubernetes": {
        "objects": "print the Kubernetes objects in a snapshot, like kubectl get",
        "serve": "let kubectl, helm and k9s browse the objects in a snapshot",
    },
    "set up": {
        "install-etcd": "download an official etcd release for drills and tests",
        "completion": "print a completion script for a shell",
    },
}
"""The names and summaries of the commands, by job."""

COMMANDS = {name: summary for group in GROUPS.values() for name, summary in group.items()}
"""The names and summaries of all commands, in the order of `--help`."""

HIDDEN_COMMANDS = {"agent": "act for 'recover' on this machine; it talks on stdin and stdout"}

EXAMPLES = {
    "backup": (
        "backup etcd.tar.zst --endpoints http://127.0.0.1:2379",
        "backup s3://backups/etcd/ --recipients-file keys.txt",
        "backup backups/ --every 1h --keep-daily 14",
    ),
    "record": ("record backups/ --keep-daily 14",),
    "copy": ("copy backups/ /mnt/second/", "copy s3://backups/etcd/ second/ --from-env-file s3.env"),
    "list": ("list backups/",),
    "prune": ("prune backups/ --keep-daily 7 --keep-weekly 4 --dry-run",),
    "pin": ("pin backups/ 20261217T060000Z-r12345-4f2a9c --reason audit",),
    "unpin": ("unpin backups/ 20261217T060000Z-r12345-4f2a9c",),
    "diagnostic": ("diagnostic --endpoints http://127.0.0.1:2379",),
    "check": ("check backups/", "check prod/ stage/ --max-age 2h"),
    "status": ("status etcd.tar.zst",),
    "verify": ("verify etcd.tar.zst", "verify backups/ --all"),
    "drill": ("drill backups/",),
    "recover": ("recover backups/ --hosts m1,m2,m3 --ask", "recover --from-member m1 --ask"),
    "replace-member": ("replace-member m3 --ask",),
    "restore": ("restore etcd.tar.zst --data-dir /var/lib/etcd --dry-run",),
    "export": ("export backups/ etcd.db",),
    "files": ("files backups/ --identity key.txt --extract saved",),
    "defrag": ("defrag --endpoints http://127.0.0.1:2379 --dry-run", "defrag --min-gain 100MiB --yes"),
    "log": ("log backups/ --since 30m --deleted",),
    "revert": ("revert backups/ --revisions 38-41 --dry-run",),
    "diff": ("diff etcd.tar.zst http://127.0.0.1:2379 --prefix /app/",),
    "put-back": ("put-back etcd.tar.zst --prefix /app/ --dry-run",),
    "keys": ("keys etcd.tar.zst --prefix /app/",),
    "get": ("get backups/ /app/config --history",),
    "stats": ("stats etcd.tar.zst --depth 2",),
    "objects": ("objects backups/ deploy web -n shop -o yaml",),
    "serve": ("serve backups/ --kubeconfig backup.kubeconfig",),
    "install-etcd": ("install-etcd", "install-etcd 3.6"),
    "completion": ("completion bash",),
}
"""The command lines at the start of the help of each command."""

ENV_FILE_HELP = "  --env-file FILE  read variables from FILE, such as /etc/backup-etcd.env"

_COMMAND_LINES = "\n\n".join(
    "\n".join([f"{job}:", *(f"  {name:16}{summary}" for name, summary in group.items())])
    for job, group in GROUPS.items()
)

PROGRAM_HELP = f"""\
usage: dcos-etcdctl COMMAND [flags]

Back up an etcd v3 cluster, restore it as a new cluster, and check its health.

options:
  -h, --help       show this help message and exit
  --version        print the version and exit
{ENV_FILE_HELP}
  -v, --verbose    log endpoints, retries, chosen files and times to stderr
  --debug          also log each request, without keys, values and secrets, and
                   show the traceback of a bug

variables:
  DCOS_ETCD_REPOSITORY  default for the arguments PATH and REPO
  DCOS_ETCD_RECIPIENTS  public keys that encrypt backups
  DCOS_ETCD_IDENTITY    file with the private key that decrypts backups

exit status:
  0    done (diagnostic, check: healthy; diff: no differences)
  1    failed or incomplete (diagnostic, check: unhealthy; diff: differences)
  2    wrong usage (diff: also any other error)
  130  interrupted

{_COMMAND_LINES}

'dcos-etcdctl COMMAND --help' has examples and the flags. The manual begins at
docs/index.md, in the bundle (/opt/dcos-etcd) and in the source code.
"""
