"""Tests of an archive that `make image` wrote, in a real Docker."""

import json
import shutil

import pytest
import yaml

import dcos_etcd
from containers import steps
from dcos_etcd.cli._parsing.help import COMMANDS, HIDDEN_COMMANDS
from dcos_etcd.testing import Certificates
from support.command_line import has_crashed
from support.docs.documents import group_code_blocks
from support.etcd.mirror import Mirror
from support.etcd.releases import find_etcd
from support.first_run import OUTCOMES, SERVICES, WRITERS, list_required, write_backups
from support.machines.containers.compose import Project, start_docker
from support.machines.containers.images import PRODUCT
from support.needs import needs
from support.paths import ROOT
from support.time_zones import BERLIN_OFFSETS, TWICE_IN_BERLIN
from support.waiting import repeat_until

pytestmark = [needs("docker"), pytest.mark.slow]

GUIDE = group_code_blocks(ROOT / "docs/guide/containers.md")

IN_IMAGE = OUTCOMES | {"drill": (1, "no etcd"), "recover etcd.tar.zst --dry-run": (1, "ssh can't be run")}
"""The image has neither etcd nor ssh."""

SERVE_HTTPS = """
import http.server, ssl
server = http.server.HTTPServer(("127.0.0.1", 8443), http.server.SimpleHTTPRequestHandler)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("server.pem", "server-key.pem")
server.socket = context.wrap_socket(server.socket, server_side=True)
print("listening")
server.serve_forever()
"""


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    with start_docker(tmp_path_factory.mktemp("docker")) as started:
        yield started


@pytest.fixture
def project(host):
    with Project(host, "milvus", {"services": {"etcd": {"container_name": "etcd"}}}) as started:
        yield started


@pytest.fixture(scope="module")
def backups(tmp_path_factory):
    return write_backups(tmp_path_factory.mktemp("backups"))


def test_has_the_settings_of_the_releases(host):
    settings = json.loads(host.docker("image", "inspect", PRODUCT))[0]["Config"]

    assert settings["Entrypoint"] == ["/usr/bin/python3", "-I", "-m", "dcos_etcd"]
    assert (settings["User"], settings["WorkingDir"], settings["Cmd"]) == ("65532:65532", "/data", None)


def test_containerd_imports_it_with_its_name(host):
    host.machine.run_checked("ctr", "--namespace=k8s.io", "images", "import", "/opt/images/product.tar")

    assert PRODUCT in host.machine.run_checked("ctr", "--namespace=k8s.io", "images", "list", "--quiet").split()


def test_has_the_licenses_of_its_libraries(host):
    files = host.docker("run", "--rm", "--entrypoint=find", PRODUCT, "/usr", "-type", "f", "-size", "+0")

    ours = ("LICENSE-crates.txt", "LICENSE-rust-library.html")
    assert [name for name in (*ours, "LICENSE.txt", "libc6/copyright", "LGPL-2.1") if name not in files] == []


def test_knows_time_zones(host):
    done = host.machine.run("docker", "run", "--rm", PRODUCT, "keys", "/data/", f"--at={TWICE_IN_BERLIN}")

    assert BERLIN_OFFSETS in done.stderr


@pytest.mark.parametrize("line", {**COMMANDS, **HIDDEN_COMMANDS, **IN_IMAGE})
def test_each_command_ends_as_it_does_on_a_host(host, project, backups, line):
    command, *more = line.split()
    status, text = IN_IMAGE[line]
    data = f"{project.directory}/data"
    host.host_path(data).mkdir()
    if command not in WRITERS:
        shutil.copytree(backups, host.host_path(data), dirs_exist_ok=True)
    host.machine.run_checked("chown", "--recursive", "65532", data)
    limits = ["--read-only", "--tmpfs=/tmp", "--cap-drop=ALL", "--network=container:etcd", f"--volume={data}:/data"]

    container = host.docker("run", "--detach", *limits, PRODUCT, command, *list_required(command), *more).strip()
    if command in SERVICES:
        repeat_until(lambda: project.paste(f"docker logs {container}"), lambda output: text in output)
        host.docker("kill", "--signal=TERM", container)

    found, output = int(host.docker("wait", container)), project.paste(f"docker logs {container}")
    assert (found, text in output, has_crashed(output)) == (status, True, False), output


@pytest.mark.usefixtures("project")
def test_a_new_volume_takes_a_backup_that_a_mounted_etcd_drills(host):
    shutil.copytree(find_etcd("3.6").etcd.parent, host.host_path("/srv/etcd-bin"))
    run = ["run", "--rm", "--volume=new:/data"]
    binaries = ["--volume=/srv/etcd-bin:/etcd:ro", "--env=DCOS_ETCD_BINARIES=/etcd"]

    host.docker(*run, "--network=container:etcd", PRODUCT, "backup", "backups/")
    report = host.docker(*run, *binaries, PRODUCT, "drill", "backups/", "--json")

    assert json.loads(report)["ok"]


def test_trusts_the_authorities_of_the_system_with_an_empty_environment(host):
    mirror = Mirror(host.host_path("/srv/mirror"), "https://127.0.0.1:8443")
    mirror.publish("3.6.2")
    Certificates.create(mirror.directory)
    serve = ["--user=0", "--volume=/srv/mirror:/data", "--entrypoint=python3", PRODUCT, "-uc", SERVE_HTTPS]
    server = host.docker("run", "--detach", "--network=none", *serve).strip()
    repeat_until(lambda: host.docker("logs", server), lambda output: "listening" in output)
    # The image's user has no home directory, so this is the only variable.
    install = [
        "--entrypoint=env",
        PRODUCT,
        "-i",
        "DCOS_ETCD_BINARIES=/data",
        "/usr/local/bin/python3",
        "-m",
        "dcos_etcd",
    ]
    install += ["install-etcd", "3.6.2", f"--mirror={mirror.url}", "--json"]
    run = ["run", "--rm", f"--network=container:{server}"]

    refused = host.machine.run("docker", *run, *install)
    trusted = host.docker(*run, "--volume=/srv/mirror/ca.pem:/etc/ssl/certs/ca-certificates.crt:ro", *install)

    assert "not signed by a trusted CA" in refused.stderr
    assert json.loads(trusted)["state"] == "installed"


@pytest.mark.parametrize("has_command", [True, False], ids=["recover", "only the image"])
def test_the_backups_of_the_shipped_service_bring_destroyed_data_back(host, project, has_command):
    [member] = project.members
    for number in range(20):
        project.etcdctl(member, "put", f"/app/{number}", f"value {number}")
    saved = project.etcdctl(member, "get", "--prefix", "")
    with steps.schedule(project):
        member.crash()
        shutil.rmtree(host.machine.path(member.data_dir / "member"))

        if has_command:
            project.run("recover", steps.REPOSITORY, "--at=now", "--yes")
        else:
            for block in GUIDE["Restore with only the image"]:
                project.paste(block.text)

    assert (project.etcdctl(member, "get", "--prefix", ""), len(saved.splitlines())) == (saved, 40)


def test_runs_as_kubernetes_job(host, project):
    job = yaml.safe_load((ROOT / "deploy/backup-etcd.yaml").read_text())
    pod = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    [container], volume = pod["containers"], f"{project.directory}/backups"
    limits = [f"--user={pod['securityContext']['runAsUser']}", "--read-only", "--tmpfs=/tmp", "--cap-drop=ALL"]
    flags = ["--network=container:etcd", f"--volume={volume}:/backups", "--env=DCOS_ETCD_REPOSITORY=/backups/"]

    host.docker("run", "--rm", *limits, *flags, container["image"], *container["args"])

    assert len(dcos_etcd.Repository(host.host_path(volume)).list().snapshots) == 1
