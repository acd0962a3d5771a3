"""Runs a cluster that no other user of the machine can reach."""

import os
import urllib.request
from functools import partial
from http.client import HTTPResponse

from dcos_etcd._base.unix_http import UnixConnection
from dcos_etcd._servers.cluster import Cluster
from dcos_etcd._servers.member import Member


class PrivateCluster(Cluster):
    """A cluster without TCP ports. Its members listen on Unix sockets in its directory, which must be private.

    The path of a socket can have only 107 bytes. So the servers run in the directory and use relative names, and this
    process reaches them through a descriptor of the directory.
    """

    _descriptor: int | None = None

    def _make_member(self) -> Member:
        if self._descriptor is None:
            self._descriptor = os.open(self.directory, os.O_RDONLY | os.O_DIRECTORY)
            self.opener.add_handler(_SocketHandler())
        self._created_members += 1
        name = f"{self._names}{self._created_members}"
        # etcd 3.4 takes only names of the form HOST:PORT. With another host, peers would use `HTTP_PROXY`.
        client, peer = (f"localhost:{2 * self._created_members + offset}" for offset in (0, 1))
        return Member(
            name,
            client_url=f"unix:///proc/self/fd/{self._descriptor}/{client}",
            peer_url=f"unix://{peer}",
            data_dir=self.directory / name,
            log=self.directory / f"{name}.log",
            _cluster=self,
            _socket=self.directory / client,
        )

    def close(self) -> None:
        super().close()
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            os.close(descriptor)


class _SocketHandler(urllib.request.AbstractHTTPHandler):
    """Opens `unix:///SOCKET/PAGE`."""

    def unix_open(self, request: urllib.request.Request) -> HTTPResponse:
        path, _, page = request.selector.rpartition("/")
        request.host, request.selector = "localhost", f"/{page}"
        return self.do_open(partial(UnixConnection, path=path), request)
