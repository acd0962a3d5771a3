"""Diagnoses or restores a whole cluster from one machine, undoes a recovery, and replaces one member.

The functions share these arguments:

* `hosts`: the machines, as `ssh` accepts them. A list, or text with commas.
* `without`: the names or hosts of members that are skipped.
* `ssh`: the command that is run instead of `ssh`, such as `"ssh -F config"`. Text is split into words, and never run by
  a shell.
* `remote_command`: the command that runs `dcos-etcdctl` as root on a host. By default, it is searched, and run with
  `sudo -n`.
* `containers`: the names of Docker containers, instead of `hosts`. They are reached with the `docker` of this machine.
* `statefulset`: `"NAMESPACE/NAME"`, instead of `hosts`. Its pods are reached with the `kubectl` of this machine.
* `context`: the context of `kubectl` for `statefulset`. The default is its current one.
* `image`: the image of dcos-etcd that runs next to these containers. The default is `$DCOS_ETCD_IMAGE`, or else
  `localhost/dcos-etcd:VERSION`.
* `client_tls`: a client certificate on this machine, if those in the containers lack the role root.
* `user`: name and password of a user with the role root, if etcd has authentication enabled.
* `timeout`: the timeout for the stop of etcd, and again for its start. It is a duration, see `dcos_etcd.api`.
* `progress`: `True` draws a line if stderr is a terminal. A function is called with each `RecoveryProgress`, on the
  calling thread.

Ctrl-C, a cancelled coroutine and an exception of `progress` take effect before etcd is stopped, or after it was started
again. A note of the exception says what is left to do.
"""

from dcos_etcd._cluster.diagnose.all_members import diagnose_all_members
from dcos_etcd._cluster.fleet.access import TIMEOUT
from dcos_etcd._cluster.fleet.tunnel import open_tunnel
from dcos_etcd._cluster.recover.api import (
    RecoveryPlan,
    plan_recovery,
    plan_resume,
    plan_undo,
    resume_recovery,
    undo_recovery,
)
from dcos_etcd._cluster.replace.api import ReplacementPlan, plan_replacement, replace_member

__all__ = [
    "RecoveryPlan",
    "ReplacementPlan",
    "diagnose_all_members",
    "open_tunnel",
    "plan_recovery",
    "plan_replacement",
    "plan_resume",
    "plan_undo",
    "replace_member",
    "resume_recovery",
    "undo_recovery",
]
