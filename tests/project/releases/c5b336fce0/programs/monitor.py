"""A monitor whose probe returns None after an error, so that it tests the result for truth first."""

import os

import dcos_etcd


def probe(endpoint):
    try:
        return dcos_etcd.diagnose([endpoint], dial_timeout=1)
    except dcos_etcd.EtcdError:
        return None


for name in ("ENDPOINT", "DEAD_ENDPOINT"):
    result = probe(os.environ[name])
    print(name, "page" if result and not result.healthy else "quiet")
