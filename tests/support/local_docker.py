"""A stand-in for `docker`, whose containers are real members on this computer. It needs no root.

Agents run as plain processes. All other commands are passed to a thread of the test, which owns the members.
"""

import json
import os
import shlex
import sys
import threading
from contextlib import contextmanager
from socketserver import StreamRequestHandler, ThreadingTCPServer
from unittest import mock

CLIENT = """\
import json, socket, sys
with socket.create_connection(("127.0.0.1", sys.argv[1])) as server:
    server.sendall(f"{json.dumps(sys.argv[2:])}\\n".encode())
    output, error = json.load(server.makefile())
print(output)
sys.exit(error or 0)
"""

PROGRAM = """\
#!/bin/sh
test "$1" != run || exec {python} -m dcos_etcd agent
exec {python} -I -S -c {client} {port} "$@"
"""


class LocalDocker:
    def __init__(self):
        self._members = {}
        self.overrides = {}
        """Fields that replace those of `docker inspect`."""

    def register(self, cluster, *names):
        """Presents the first members of a cluster as containers on the host's network."""
        self._members.update(zip(names, cluster.members, strict=False))

    def answer(self, command, *words):
        """Returns the output of a command, and its error."""
        if command == "inspect":
            names = words[words.index("--") + 1 :]
            missing = [f"Error: No such container: {name}" for name in names if name not in self._members]
            return json.dumps([self._inspect(name) for name in names if name in self._members]), "\n".join(missing)
        if command == "stop":
            self._members[words[-1]].stop()
        if command == "start" and not self._members[words[-1]].running:
            self._members[words[-1]].start(wait=False)
        return "", ""

    def _inspect(self, name):
        member = self._members[name]
        status = "running" if member.running else "exited"
        return {
            "Id": name,
            "Path": "etcd",
            "Args": member.command()[1:],
            "Config": {"Image": "etcd", "Hostname": name},
            "HostConfig": {"NetworkMode": "host"},
            "NetworkSettings": {},
            "Mounts": [{"Source": "/volume", "Destination": str(member.data_dir), "Type": "bind"}],
            "State": {"Running": member.running, "Status": status, "ExitCode": 0, "StartedAt": ""},
            "RestartCount": 0,
            **self.overrides,
        }


@contextmanager
def local_docker(directory):
    """Puts the stand-in into a directory, and that directory on the `PATH`."""
    docker = LocalDocker()

    class Handler(StreamRequestHandler):
        def handle(self):
            self.wfile.write(json.dumps(docker.answer(*json.loads(self.rfile.readline()))).encode())

    path = f"{directory}:{os.environ['PATH']}"
    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server, mock.patch.dict(os.environ, PATH=path):
        program, port = directory / "docker", server.server_address[1]
        program.write_text(PROGRAM.format(python=shlex.quote(sys.executable), client=shlex.quote(CLIENT), port=port))
        program.chmod(0o755)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield docker
        finally:
            server.shutdown()
