"""Writes keys of a snapshot to a live cluster.

>>> import dcos_etcd
>>> plan = dcos_etcd.plan_put_back("monday.tar.gz", ["http://127.0.0.1:2379"], prefix="/calico/")
>>> [(change.action, change.key) for change in plan]
[('create', b'/calico/ready')]
>>> plan.apply().created
1
"""

from dcos_etcd._commands.put_back import PutBackPlan, plan_put_back, put_back

__all__ = ["PutBackPlan", "plan_put_back", "put_back"]
