"""Tests `dcos-etcdctl serve`, and what it does to the file of `--kubeconfig`."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest
import yaml

import dcos_etcd
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.kubernetes import KubernetesWarning, Server
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, run_program
from support.kubernetes.served import TABLE, Client
from support.waiting import TIMEOUT

FOREIGN = "apiVersion: v1\nkind: Config\nusers:\n- name: admin\n  user:\n    token: only-copy\n"


@pytest.fixture(scope="module")
def cluster(stored):
    with dcos_etcd.open(stored.backup) as snapshot:
        yield snapshot.kubernetes(stored.encryption_config)


@contextmanager
def start(path, kubeconfig, *flags):
    """Yields the process, its first line and a client."""
    command = [sys.executable, "-m", "dcos_etcd", "serve", path, "--kubeconfig", kubeconfig, *flags]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, umask=0) as process:
        try:
            line = process.stdout.readline()
            assert line, process.stderr.read()
            config = yaml.safe_load(kubeconfig.read_text())
            url, token = config["clusters"][0]["cluster"]["server"], config["users"][0]["user"]["token"]
            yield process, line, Client(Server(kubeconfig=kubeconfig, url=url, token=token))
        finally:
            process.kill()


@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGTERM])
def test_serves_a_moment_until_a_signal(stored, tmp_path, stop):
    file, moment = tmp_path / "my config", stored.moments["image"]
    with start(stored.repository, file, "--at", moment.time, "-v") as (process, line, client):
        assert line == f"Serving revision {moment.revision} read-only at {client.server.url}. In another terminal:\n"
        assert file.stat().st_mode & 0o777 == 0o600
        spec = client.get("/apis/apps/v1/namespaces/shop/deployments/web").json["spec"]
        assert (spec["replicas"], spec["template"]["spec"]["containers"][0]["image"]) == (2, "registry.example/web:1.1")
        assert client.get("/api/v1/secrets", TABLE).warnings == client.get("/api/v1/secrets", TABLE).warnings
        with client.open_socket():
            process.send_signal(stop)
            assert process.wait(TIMEOUT) == 0
        stdout, stderr = process.stdout.read(), process.stderr.read()

    assert not file.exists()
    assert f"  export KUBECONFIG='{file}'\n" in stdout
    assert "warning: not all secrets can be served" in stderr
    assert stderr.count("warning: secrets: only the name is known") == 1
    assert client.server.token not in stdout + stderr


def test_replaces_its_file_only_after_the_server_has_ended(stored, cluster, tmp_path):
    file = tmp_path / "config"
    with (
        start(stored.backup, file) as (_, _, killed),
        pytest.raises(InvalidArgumentError, match="still running"),
        cluster.serve(file),
    ):
        pass
    file.chmod(0o644)

    with cluster.serve(file) as server:
        assert server.token in file.read_text()
        assert server.token != killed.server.token
        assert file.stat().st_mode & 0o777 == 0o600
    assert not file.exists()


@pytest.mark.parametrize("kind", ["kubeconfig", "empty", "link", "dangling link", "directory", "pipe"])
def test_never_replaces_another_file(stored, tmp_path, kind):
    file, real = tmp_path / "config", tmp_path / "real"
    real.write_text(FOREIGN)
    {
        "kubeconfig": lambda: os.link(real, file),
        "empty": file.touch,
        "link": lambda: file.symlink_to(real),
        "dangling link": lambda: file.symlink_to(tmp_path / "new"),
        "directory": file.mkdir,
        "pipe": lambda: os.mkfifo(file),
    }[kind]()
    before = file.lstat().st_ino

    failed = call_main("serve", stored.backup, "--kubeconfig", file)

    assert failed.returncode == 2
    assert f"{file} exists" in failed.stderr
    assert (file.lstat().st_ino, real.read_text(), sorted(tmp_path.iterdir())) == (before, FOREIGN, [file, real])


def test_keeps_its_file_if_credentials_were_added(cluster, tmp_path):
    file, added = tmp_path / "config", "- name: admin\n  user:\n    token: only-copy\n"
    with pytest.warns(KubernetesWarning, match="is not removed"), cluster.serve(file):
        file.write_text(file.read_text() + added)

    with pytest.raises(InvalidArgumentError, match="not replaced"), cluster.serve(file):
        pass
    assert file.read_text().endswith(added)


def test_bad_input_leaves_no_file(stored, tmp_path):
    make_snapshot(tmp_path / "other.db", {"/team/a": "1"})
    for path, file, message in (
        (tmp_path / "other.db", tmp_path / "config", "no Kubernetes"),
        (stored.backup, tmp_path / "missing/config", "missing: No such file or directory"),
        (stored.backup, "", "--kubeconfig"),
    ):
        failed = call_main("serve", path, "--kubeconfig", file)
        assert failed.returncode in (1, 2)
        assert message in failed.stderr
    assert list(tmp_path.iterdir()) == [tmp_path / "other.db"]


def test_binds_loopback_and_neither_connects_nor_resolves(stored):
    code = """
        import sys, threading, dcos_etcd
        from support.kubernetes.served import Client

        calls, is_client = [], False

        def audit(event, arguments):
            is_main = threading.current_thread() is threading.main_thread()
            if event.startswith("socket.") and event != "socket.__new__" and not (is_client and is_main):
                calls.append((event, arguments[-1:]))

        sys.addaudithook(audit)
        with dcos_etcd.open(sys.argv[1]) as snapshot, snapshot.kubernetes(sys.argv[2]).serve() as server:
            is_client = True
            for path in ("/api/v1/pods", "/api/v1/namespaces/shop/services/web/proxy"):
                print(Client(server).get(path).status)
        print(calls)
    """
    done = run_program(code, stored.backup, stored.encryption_config)

    assert done.stdout == "200\n405\n[('socket.bind', (('127.0.0.1', 0),))]\n", done.stderr
