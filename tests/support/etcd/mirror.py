"""A server on 127.0.0.1 with the layout of etcd's downloads. Its binaries are scripts that print a version."""

import hashlib
import io
import platform
import tarfile
import threading
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

from support.stores.http_server import add_tls


def fake_binaries(version):
    return dict.fromkeys(("etcd", "etcdctl", "etcdutl"), f"#!/bin/sh\necho etcd Version: {version}\n".encode())


def write_checksum(archive):
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    archive.with_name("SHA256SUMS").write_text(f"{'0' * 64}  etcd-darwin-arm64.zip\n{digest}  {archive.name}\n")


@dataclass
class Mirror:
    directory: Path
    url: str

    def publish(self, version, files=None):
        """Returns the new archive. In `files`, bytes are the content of a file, and text is the target of a link."""
        name = f"etcd-v{version}-linux-{'arm64' if platform.machine() == 'aarch64' else 'amd64'}"
        archive = self.directory / f"v{version}" / f"{name}.tar.gz"
        archive.parent.mkdir(parents=True)
        with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
            for path, content in (fake_binaries(version) | (files or {})).items():
                entry = tarfile.TarInfo(f"{name}/{path}")
                if isinstance(content, str):
                    entry.type, entry.linkname = tarfile.SYMTYPE, content
                    tar.addfile(entry)
                else:
                    entry.size = len(content)
                    tar.addfile(entry, io.BytesIO(content))
        write_checksum(archive)
        return archive


class _QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@contextmanager
def serve_mirror(directory, certificates=None):
    """With `Certificates`, the server speaks HTTPS."""
    with HTTPServer(("127.0.0.1", 0), partial(_QuietHandler, directory=directory)) as server:
        url = add_tls(server, certificates)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield Mirror(directory, url)
        finally:
            server.shutdown()
