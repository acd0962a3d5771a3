"""The calls that an agent offers."""

from dcos_etcd._cluster.fleet import calls, examination, session
from dcos_etcd._cluster.fleet.signatures import Signature
from dcos_etcd._cluster.recover import calls as recover_calls
from dcos_etcd._cluster.replace import calls as replace_calls

SIGNATURES = [
    value
    for module in (session, calls, examination, recover_calls, replace_calls)
    for value in vars(module).values()
    if isinstance(value, Signature)
]
