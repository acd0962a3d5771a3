"""The text of `dcos-etcdctl --help`."""

COMMANDS = {
    "backup": "save a snapshot of a cluster to a file, and verify it",
    "record": "record all changes of a cluster in a repository",
    "recover": "restore all members of a cluster over SSH, or undo this",
    "replace-member": "exchange one broken member over SSH, while the others serve",
    "restore": "create the data directory of one member from a snapshot",
    "list": "list the backups in a repository",
    "prune": "delete old backups in a repository",
    "check": "check the age of the backups in a repository",
    "drill": "test whether a backup can be restored",
    "diagnostic": "check the health of a cluster",
    "verify": "check a snapshot for damage",
    "status": "print hash, revision, number of keys and size of a snapshot",
    "keys": "list the keys in a snapshot",
    "get": "print the value or the history of a key in a snapshot",
    "objects": "print the Kubernetes objects in a snapshot, like kubectl get",
    "serve": "let kubectl, helm and k9s browse the objects in a snapshot",
    "stats": "count keys, versions and bytes in a snapshot by prefix",
    "log": "list changes by time, with the revert command for each mistake",
    "revert": "take back the changes of some revisions, also in Kubernetes",
    "diff": "compare two snapshots, or a snapshot and a cluster",
    "put-back": "write keys of a snapshot back to a running cluster",
    "completion": "print a completion script for a shell",
}
"""The names and summaries of all commands, in the order of `--help`."""

HIDDEN_COMMANDS = {"agent": "act for 'recover' on this machine; it talks on stdin and stdout"}

_COMMAND_LINES = "\n".join(f"  {name:16}{summary}" for name, summary in COMMANDS.items())

PROGRAM_HELP = f"""\
usage: dcos-etcdctl COMMAND [flags]

Back up an etcd v3 cluster, restore it as a new cluster, and check its health.

options:
  -h, --help       show this help message and exit
  --version        print the version and exit
  --env-file FILE  read variables from FILE, such as /etc/backup-etcd.env
  -v, --verbose    log endpoints, retries, chosen files and times to stderr
  --debug          also log each request; keys, values and secrets are left out

commands:
{_COMMAND_LINES}

PATH is any etcd snapshot: an archive of this tool, a .db file, the backup of
another tool such as k3s, or a data directory, plain, packed or compressed. The
format is detected from the content, not from the file name.

REPO is a repository: a directory, or a URL such as s3://BUCKET/etcd/, with all
backups of a cluster. If PATH is a directory or ends with a slash, 'backup' adds
a backup to this repository, and the other commands read the newest one.

DCOS_ETCD_REPOSITORY is the default for PATH and REPO. DCOS_ETCD_IDENTITY,
DCOS_ETCD_RECIPIENTS and DCOS_ETCD_RECIPIENTS_FILE are those for the keys.

'dcos-etcdctl COMMAND --help' lists the flags of a command. Cluster flags such
as --endpoints can also be given before the command.

exit status:
  0    done (diagnostic, check: healthy, diff: no differences)
  1    failed (diagnostic, check: unhealthy, diff: differences, put-back:
       conflicts, revert: incomplete, drill: the backup can't be restored)
  2    wrong usage (diff: also any other error)
  130  interrupted
"""
