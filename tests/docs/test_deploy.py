"""Tests of the files in `deploy/`: they are valid, they work, and the documentation shows or names each."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml

from connect.servers import require_ipv6, serve
from dcos_etcd._servers.processes import spawn_process
from dcos_etcd.testing import Certificates, Cluster
from support.bare_machine import find_obstacle
from support.command_line import call_main, environment
from support.docs.documents import PAGES, read_code_blocks
from support.etcd.diagnosing import LONG_TIMEOUT_VARIABLES
from support.needs import needs
from support.paths import ROOT
from support.stores.age import KEYS
from support.waiting import wait_until

pytestmark = needs("programs")

DEPLOY = ROOT / "deploy"


def test_documentation_shows_or_names_these_files() -> None:
    shown = {block.file: block.text for page in PAGES for block in read_code_blocks(page) if block.file}
    text = "".join(page.read_text() for page in (ROOT / "docs" / "guide").glob("*.md"))

    for path in DEPLOY.glob("*.*"):
        if path.name in shown:
            assert shown[path.name] == path.read_text(), path.name
        else:
            assert f"deploy/{path.name}" in text


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    units = []
    for path in [*DEPLOY.glob("*.service"), *DEPLOY.glob("*.timer")]:
        units.append(tmp_path / path.name)
        # systemd reports programs that are not installed.
        units[-1].write_text(path.read_text().replace("/usr/local/bin/dcos-etcdctl", "/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", *units], capture_output=True, text=True, check=False)

    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def read_commands(unit: str, repository: Path) -> list[list[str]]:
    """Returns the arguments of each `dcos-etcdctl` in a systemd unit. Its settings are in `repository`."""
    text = (DEPLOY / unit).read_text().replace("/var/lib/node_exporter", str(repository))
    found = re.findall(r"^Exec\w+=-?/usr/local/bin/dcos-etcdctl (.*)", text, re.MULTILINE)
    return [shlex.split(arguments.replace("/etc/", f"{repository}/")) for arguments in found]


def test_systemd_service_backs_up_and_deletes_old_backups(tmp_path: Path) -> None:
    snapshots = tmp_path / "snapshots"
    snapshots.mkdir()
    day = f"{datetime.now(UTC) - timedelta(days=5):%Y%m%d}"
    for name in (f"{day}T000000Z-r1-4f2a9c", f"{day}T010000Z-r1-4f2a9c"):
        (snapshots / f"{name}.tar.zst").touch()
        (snapshots / f"{name}.json").write_text('{"archive_size": 0}')
    with Cluster(1, tls=True) as cluster:
        tls = cluster.access["tls"]
        values = {
            "REPOSITORY": f"{tmp_path}/",
            "ETCDCTL_ENDPOINTS": cluster.endpoints[0],
            "ETCDCTL_CACERT": str(tls.cacert),
            "ETCDCTL_CERT": str(tls.cert),
            "ETCDCTL_KEY": str(tls.key),
        }
        settings = (DEPLOY / "backup-etcd.env").read_text().splitlines()
        assert [line.partition("=")[0] for line in settings if not line.startswith("#")] == list(values)
        (tmp_path / "backup-etcd.env").write_text("".join(f"export {name}={value}\n" for name, value in values.items()))
        for arguments in read_commands("backup-etcd.service", tmp_path):
            done = call_main(*arguments, **LONG_TIMEOUT_VARIABLES)
            assert done.returncode == 0, done.stderr

    # The newest backup of each day is kept.
    assert [path.name[:16] for path in sorted(snapshots.glob("*.tar.zst"))[:-1]] == [f"{day}T010000Z"]
    assert f'_alarms{{repository="{tmp_path}/"}} 0\n' in (tmp_path / "etcd.prom").read_text()


@pytest.mark.parametrize("etcd_starts", [True, False])
def test_at_boot_the_systemd_service_waits_for_etcd_but_not_forever(tmp_path, etcd_starts):
    [line] = re.findall(r"(?m)^ExecStartPre=(.*)", (DEPLOY / "backup-etcd.service").read_text())
    line = line.replace("/etc/", f"{tmp_path}/").replace("/proc/", f"{tmp_path}/").replace("$$", "$")
    command = shlex.split(line.replace("/usr/local/bin/dcos-etcdctl", f"{sys.executable} -m dcos_etcd"))
    uptime, log = tmp_path / "uptime", tmp_path / "log"
    uptime.write_text("12.34 5.67\n")
    with Cluster(1) as cluster:
        cluster.stop()
        settings = f"REPOSITORY={tmp_path}/backups/\nETCDCTL_ENDPOINTS={cluster.endpoints[0]}\n"
        (tmp_path / "backup-etcd.env").write_text(settings)
        with spawn_process(command, log) as waiting, ExitStack() as stack:
            stack.callback(waiting.kill)
            wait_until(lambda: log.read_text().count("error:") > 1)
            assert waiting.poll() is None

            if etcd_starts:
                cluster.start()
            else:
                uptime.write_text("300.00 5.67\n")

            assert waiting.wait() == 0
    assert not (tmp_path / "backups").exists()


@pytest.mark.parametrize("name", ["backup-etcd.yaml", "defrag-etcd.yaml", "record-etcd.yaml"])
@pytest.mark.parametrize("address", ["127.0.0.1", "[::1]"])
def test_a_pod_reaches_the_etcd_of_its_node_with_ipv4_and_ipv6(tmp_path, name, address):
    if obstacle := find_obstacle():
        pytest.skip(obstacle)
    if ":" in address:
        require_ipv6()
    spec = yaml.safe_load((DEPLOY / name).read_text())["spec"]
    pod = spec.get("jobTemplate", {"spec": spec})["spec"]["template"]["spec"]
    [container] = pod["containers"]
    [endpoint] = (variable["value"] for variable in container["env"] if variable["name"] == "ETCDCTL_ENDPOINTS")
    # The kubelet appends the aliases to the file of the node.
    aliases = "".join(f"{alias['ip']} {' '.join(alias['hostnames'])}\n" for alias in pod.get("hostAliases", ()))
    (tmp_path / "hosts").write_text(f"127.0.0.1 localhost\n::1 ip6-localhost ip6-loopback\n{aliases}")
    in_pod = [
        "unshare",
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        'mount -n --bind hosts /etc/hosts && exec "$@"',
        "sh",
    ]
    tls = Certificates.create(tmp_path / "tls")
    flags = (f"--cert-file={tls.server_cert}", f"--key-file={tls.server_key}")

    with serve(tmp_path, f"https://{address}:{{port}}", *flags) as server:
        endpoint = endpoint.replace("2379", server.urls[0].rpartition(":")[2])
        variables = environment(ETCDCTL_ENDPOINTS=endpoint, ETCDCTL_CACERT=str(tls.ca), **LONG_TIMEOUT_VARIABLES)
        arguments = container["args"] if name == "defrag-etcd.yaml" else ["backup", "backups/"]
        command = [*in_pod, sys.executable, "-m", "dcos_etcd", *arguments]
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr


def test_a_rule_fires_if_the_systemd_service_fails() -> None:
    rules = (DEPLOY / "backup-etcd.rules.yaml").read_text()
    [pattern] = re.findall(r'node_systemd_unit_state\{name=~"(\S+)", state="failed"\} == 1', rules)
    timed = [path.with_suffix(".service") for path in DEPLOY.glob("*.timer")]

    assert [bool(re.fullmatch(pattern, unit.name.replace("@", "@prod"))) for unit in timed] == [True] * 5
    # systemd ignores the failure of a command whose path has the prefix "-".
    assert [unit.name for unit in timed if "\nExecStart=/" not in unit.read_text()] == []


@pytest.mark.parametrize("name", ["backup-etcd", "keep-etcd-copy", "record-etcd"])
def test_a_template_runs_the_job_of_the_unit_for_one_cluster(name):
    def read_settings(unit):
        text = (DEPLOY / unit).read_text()
        for variable, value in re.findall(r'"(KEEP|MONITOR)=(.*?)"', text):
            text = text.replace(f"${variable}", value)
        text = re.sub(r"--(textfile|metrics-address|env-file|from-env-file) \S+", "", text)
        lines = (
            line for line in text.splitlines() if not re.match(r'#|Description|Environment(File|=")|.*mkdir', line)
        )
        return [sorted(line.split()) for line in lines]

    assert read_settings(f"{name}@.service") == read_settings(f"{name}.service")


def test_a_stuck_job_ends_before_the_next_one_is_due() -> None:
    cron_job = yaml.safe_load((DEPLOY / "backup-etcd.yaml").read_text())["spec"]
    job = cron_job["jobTemplate"]["spec"]
    [minutes] = re.findall(r"^TimeoutStartSec=(\d+)min", (DEPLOY / "backup-etcd.service").read_text(), re.MULTILINE)

    assert cron_job["schedule"].endswith(" * * * *")
    assert job["activeDeadlineSeconds"] + job["template"]["spec"]["terminationGracePeriodSeconds"] < 3600
    assert int(minutes) < 60


def test_the_latest_defragmentation_ends_before_the_next_backup():
    backup, defrag = (yaml.safe_load((DEPLOY / f"{one}-etcd.yaml").read_text())["spec"] for one in ("backup", "defrag"))
    minutes = (int(backup["schedule"].split()[0]) - int(defrag["schedule"].split()[0])) % 60

    assert defrag["startingDeadlineSeconds"] + defrag["jobTemplate"]["spec"]["activeDeadlineSeconds"] < 60 * minutes


@pytest.mark.parametrize("name", ["backup-etcd.yaml", "backup-statefulset.yaml"])
def test_a_cron_job_encrypts_once_its_recipient_is_set(tmp_path, etcd_state, name):
    text = (DEPLOY / name).read_text().replace("# - {", "- {").replace("age1...", KEYS[0].public)
    text = text.replace("/etc/kubernetes/pki,/etc/kubernetes/manifests,/etc/kubernetes/enc", str(DEPLOY))
    *_, cron_job = yaml.safe_load_all(text.replace("value: /backups/", f"value: {tmp_path}/"))
    [container] = cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    variables = {one["name"]: one["value"] for one in container["env"] if one["name"].startswith("DCOS_")}

    done = call_main(
        *container["args"], **variables, ETCDCTL_ENDPOINTS=etcd_state.endpoints[0], **LONG_TIMEOUT_VARIABLES
    )

    assert (done.returncode, "command" in container) == (0, False), done.stderr
    assert re.search(r"B, encrypted, read back.*1 kept.*no alert", done.stdout, re.DOTALL)


def test_the_cron_job_sees_the_included_files_at_their_paths_on_the_node():
    cron_job = yaml.safe_load((DEPLOY / "backup-etcd.yaml").read_text().replace("# - {", "- {"))
    pod = cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    [container] = pod["containers"]
    [included] = (variable["value"] for variable in container["env"] if variable["name"] == "DCOS_ETCD_INCLUDE")
    sources = {volume["name"]: volume.get("hostPath", {}).get("path") for volume in pod["volumes"]}
    [mount] = (mount for mount in container["volumeMounts"] if mount["mountPath"] == sources[mount["name"]])

    assert mount["readOnly"]
    assert all(Path(path).is_relative_to(mount["mountPath"]) for path in included.split(","))


def test_the_recorder_is_not_killed_while_it_stops() -> None:
    pod = yaml.safe_load((DEPLOY / "record-etcd.yaml").read_text())["spec"]["template"]["spec"]
    [seconds] = re.findall(r"^TimeoutStopSec=(\d+)$", (DEPLOY / "record-etcd.service").read_text(), re.MULTILINE)
    source = (ROOT / "src" / "commands" / "record" / "recorder" / "stop.rs").read_text()
    [minutes] = re.findall(r"MAX_STOP_TIME: Duration = Duration::from_mins\((\d+)\)", source)

    assert min(pod["terminationGracePeriodSeconds"], int(seconds)) > 60 * int(minutes)


def test_service_that_records_changes_reads_its_settings_itself(tmp_path: Path, etcd_state) -> None:
    [arguments] = read_commands("record-etcd.service", tmp_path)
    (tmp_path / "backup-etcd.env").write_text(f"REPOSITORY={tmp_path}/\nexport DCOS_ETCD_RECIPIENTS={KEYS[0].public}")

    done = call_main(*arguments, "--dry-run", ETCDCTL_ENDPOINTS=etcd_state.endpoints[0], **LONG_TIMEOUT_VARIABLES)

    assert f"{tmp_path}/ (tar.zst, encrypted)" in done.stdout + done.stderr


def test_no_job_repeats_a_default() -> None:
    text = "".join(path.read_text() for path in DEPLOY.iterdir())

    assert re.findall("--strict|--keep-within|--max-age.26h|every.1h.*--max-age.2h", text) == []


def test_deployment_records_changes_with_the_settings_of_the_backup_job() -> None:
    job = yaml.safe_load((DEPLOY / "backup-etcd.yaml").read_text())["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    deployment = yaml.safe_load((DEPLOY / "record-etcd.yaml").read_text())["spec"]
    pod = deployment["template"]["spec"]
    [recorder], backup = pod.pop("containers"), job["containers"][0]

    # A service takes this age from its interval.
    backup["args"].remove("--max-age=2h")
    assert recorder.pop("args") == ["record", "--backup-every=1h", *backup["args"][1:]]
    assert {**recorder, "name": "backup"}.items() <= backup.items()
    assert pod.items() <= job.items()


def read_stateful_set_job():
    _claim, cron_job = yaml.safe_load_all((DEPLOY / "backup-statefulset.yaml").read_text())
    return cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]


def read_compose_services():
    return yaml.safe_load((DEPLOY / "compose-backup.yaml").read_text())["services"]


def to_local(command, variables, volume):
    """Returns the arguments for `subprocess` that run a container's command here, with `volume` as /backups."""
    assert f'ENTRYPOINT ["{command[0]}"' in (ROOT / "Dockerfile").read_text()
    local = {name: value.replace("/backups", str(volume)) for name, value in variables.items() if value}
    return {
        "args": [sys.executable, *command[1:]],
        "env": environment(**local, **LONG_TIMEOUT_VARIABLES),
        "stdout": subprocess.PIPE,
        "stderr": subprocess.STDOUT,
        "text": True,
    }


def test_the_stateful_set_job_is_restricted_and_gets_nothing_of_the_node():
    pod = read_stateful_set_job()
    context = pod["securityContext"] | pod["containers"][0]["securityContext"]

    assert {key for volume in pod["volumes"] for key in volume} == {
        "name",
        "secret",
        "persistentVolumeClaim",
        "emptyDir",
    }
    assert [key for key in pod if key.startswith("host")] == []
    assert pod["automountServiceAccountToken"] is context["allowPrivilegeEscalation"] is False
    assert context["runAsNonRoot"]
    assert (context["capabilities"], context["seccompProfile"]) == ({"drop": ["ALL"]}, {"type": "RuntimeDefault"})


def test_the_user_of_the_image_gets_a_new_volume():
    [group] = re.findall(r"USER \d+:(\d+)", (ROOT / "Dockerfile").read_text())

    assert read_stateful_set_job()["securityContext"]["fsGroup"] == int(group)


def run_compose_round(service, volume, endpoint):
    """Returns the output of the first round, and then stops the service as Docker does."""
    variables = service["environment"] | {"ETCDCTL_ENDPOINTS": endpoint}
    output = ""
    with subprocess.Popen(
        **to_local(["/usr/bin/python3", "-m", "dcos_etcd", *service["command"].split()], variables, volume)
    ) as process:
        try:
            while "next backup" not in output and (line := process.stdout.readline()):
                output += line
        finally:
            process.terminate()
    assert process.returncode == 0
    return output


def test_the_compose_service_backs_up_and_outlives_a_failed_step(tmp_path, etcd_state):
    service = read_compose_services()["backup"]
    health_check = to_local(service["healthcheck"]["test"][1:], service["environment"], tmp_path)
    assert subprocess.run(**health_check, check=False).returncode == 1

    done = run_compose_round(service, tmp_path, etcd_state.endpoints[0])
    failed = run_compose_round(service, tmp_path, "http://127.0.0.1:1")

    assert re.search(r"ok: backup.*valid.*1 kept.*next backup in \d+ (min|hour)", done, re.DOTALL)
    assert re.search(r"backup failed.*next backup in \d+ s", failed, re.DOTALL)
    assert subprocess.run(**health_check, check=False).returncode == 0
