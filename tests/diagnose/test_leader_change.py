"""An election during the test read of a diagnosis does not make a member unhealthy."""

from __future__ import annotations

import pytest

import dcos_etcd
from support.etcd.diagnosing import TIMEOUT
from support.etcd.flags import QUICK_START
from support.faults.faulty_servers import TcpProxy

READ = b"\0\0\0\0\x0a\x0a\x06health\x40\x01"
"""The gRPC message of the linearizable read."""

ERROR = {
    b":status": b"200",
    b"content-type": b"application/grpc",
    b"grpc-status": b"14",
    b"grpc-message": b"etcdserver: leader changed",
}


class ElectionProxy(TcpProxy):
    """Answers the first linearizable reads with the error of an election, before etcd gets them."""

    def __init__(self, server, failures):
        super().__init__(server)
        self.failures = failures

    def is_lost(self, client, target, data):
        if target is not client and READ in data and self.failures:
            self.failures -= 1
            stream_id = data.partition(READ)[0][-4:]
            fields = b"".join(b"\0%c%b%c%b" % (len(name), name, len(value), value) for name, value in ERROR.items())
            # A HEADERS frame of HTTP/2 that ends the stream.
            client.sendall(len(fields).to_bytes(3, "big") + b"\x01\x05" + stream_id + fields)
        return False


@pytest.mark.parametrize(("failures", "is_healthy"), [(1, True), (2, False)])
def test_the_read_is_repeated_once(etcd_cluster, failures, is_healthy):
    cluster = etcd_cluster(1, extra_args=QUICK_START)
    cluster.start()
    with ElectionProxy(cluster.endpoints[0], failures) as proxy:
        diagnosis = dcos_etcd.diagnose(endpoints=[proxy.url], dial_timeout=TIMEOUT, command_timeout=TIMEOUT)

    [facts] = (facts for facts in diagnosis.endpoints if facts.endpoint == proxy.url)
    assert (proxy.failures, facts.linearizable.healthy) == (0, is_healthy)
