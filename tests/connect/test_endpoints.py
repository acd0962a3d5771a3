"""Unix sockets, `--auto-tls` and wrong ports, with given endpoints and with discovered ones."""

from __future__ import annotations

import json
import shutil

import pytest

import dcos_etcd
from connect.certificates import issue
from connect.servers import PATIENT, require_ipv6, serve
from dcos_etcd._cluster.examine.survey import request_status
from discovery.trees import Tree
from support.command_line import call_main
from support.etcd.releases import LINES
from support.waiting import wait_until

ANY = "0.0.0.0"  # noqa: S104 - only a name in certificates


def discover(tree, urls, flags="", peer_url="http://localhost:2380"):
    flags += f" --listen-client-urls {urls} --initial-advertise-peer-urls {peer_url}"
    tree.service("WorkingDirectory=/", f"ExecStart=/usr/bin/etcd --data-dir data {flags}")
    return tree.discover()


@pytest.fixture
def tree(tmp_path_factory, monkeypatch):
    # The path of a socket has at most 107 bytes.
    made = Tree(tmp_path_factory.mktemp("s"))
    monkeypatch.chdir(made.root)
    return made


def test_unix_socket_in_each_spelling(tree):
    with serve(tree.root, "unix://localhost:2379") as server:
        path = tree.root / "localhost:2379"
        for url in ("unix://localhost:2379", "unix:localhost:2379", f"unix://{path}", f"unix:{path}"):
            assert server.etcdctl_connects(f"--endpoints={url}")
            assert server.back_up(f"--endpoints={url}").returncode == 0
        diagnosis = call_main("diagnostic", f"--endpoints=unix://{path}", "-w", "json", *PATIENT)
        assert json.loads(diagnosis.stdout)["healthy"], diagnosis.stdout
        assert call_main("diff", "backup.db", f"unix://{path}", *PATIENT).returncode == 0
        assert "no such unix socket" in server.back_up("--endpoints=unix://absent").stderr
        assert "does not use TLS" in server.back_up(f"--endpoints=unixs://{path}").stderr

        setup = discover(tree, server.urls[0], "", server.peer_url)
        assert (setup.client_url, setup.tls, setup.obstacles) == (f"unix://{path}", None, ())


def test_unix_socket_with_tls(tree):
    with serve(tree.root, "unixs://localhost:2379", "--auto-tls") as server:
        for url in ("unixs://localhost:2379", "unix://localhost:2379", f"unixs://{tree.root}/localhost:2379"):
            flags = (f"--endpoints={url}", "--cacert=data/fixtures/client/cert.pem")
            assert (server.etcdctl_connects(*flags), server.back_up(*flags).returncode) == (True, 0)
        assert "try unixs://" in server.back_up("--endpoints=unix://localhost:2379").stderr
        assert request_status(discover(tree, server.urls[0], "--auto-tls"), None).answers


@pytest.mark.parametrize("release", LINES)
def test_auto_tls(tree, release):
    with serve(tree.root, "https://127.0.0.1:{port}", "--auto-tls", release=release) as server:
        for flag in ("--cacert=data/fixtures/client/cert.pem", "--insecure-skip-tls-verify"):
            # Before 3.6, etcdctl needs `--insecure-transport=false` if it gets no certificate.
            flags = (f"--endpoints={server.urls[0]}", "--insecure-transport=false", flag)
            assert (server.etcdctl_connects(*flags), server.back_up(*flags).returncode) == (True, 0)
        setup = discover(tree, server.urls[0], "--auto-tls", server.peer_url)
        assert (setup.obstacles, setup.tls.insecure_skip_tls_verify) == ((), False)
        listed = dcos_etcd.member_list(setup.client_url, tls=setup.tls, dial_timeout=60, command_timeout=60)
        assert listed.members[0].peer_urls == (server.peer_url,)
        # Before 3.6, etcd also serves clients at its peer port.
        done = server.back_up(f"--endpoints={server.peer_url}")
        assert done.returncode == 0 if release < "3.6" else "peer port" in done.stderr, done.stderr


def test_member_with_auto_tls_is_reached_after_it_has_lost_its_data(tree):
    with serve(tree.root, "https://127.0.0.1:{port}", "--auto-tls") as server:
        shutil.rmtree("data/fixtures")
        setup = discover(tree, server.urls[0], "--auto-tls", server.peer_url)
        assert (setup.obstacles, request_status(setup, None).answers) == ((), False)
    with serve(tree.root, server.urls[0], "--auto-tls"):
        assert wait_until(lambda: request_status(setup, None).answers)


def test_discovery_checks_the_certificate_from_auto_tls(tree):
    tree.write("/data/fixtures/client/cert.pem", issue(hosts=(ANY,)).pem)
    setup = discover(tree, "https://0.0.0.0:2379", "--auto-tls")
    assert (setup.client_url, setup.tls.server_name, setup.obstacles) == ("https://127.0.0.1:2379", ANY, ())

    tree.write("/data/fixtures/client/cert.pem", issue(hosts=(ANY,), days=(-9, -2)).pem)
    assert "is expired" in discover(tree, "https://0.0.0.0:2379", "--auto-tls").obstacles[0]


def test_ipv6_address_in_a_certificate(tree):
    require_ipv6()
    with serve(tree.root, "https://[::1]:{port}", "--auto-tls") as server:
        flags = (f"--endpoints={server.urls[0]}", "--cacert=data/fixtures/client/cert.pem")
        assert (server.etcdctl_connects(*flags), server.back_up(*flags).returncode) == (True, 0)
