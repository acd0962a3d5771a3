"""A second machine follows the guide, and keeps a copy of a bucket that it can only read."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.docs.documents import PROTECTION_GUIDE, group_code_blocks
from support.kubernetes.sealed import KEY, NEW, OLD, seal, write_config
from support.machines.etcd_machines import PKI, ManagedMachines
from support.stores.age import KEYS
from support.stores.object_stores import BUCKET, PROGRAMS
from support.waiting import wait_for_next_second, wait_until
from total_loss import steps
from total_loss.steps import STORE, paste

INSTALL, COPY, _, START = group_code_blocks(PROTECTION_GUIDE)["Keep an off-site copy"]
ENV_FILE = "/etc/keep-etcd-copy.env"
TEXTFILE = "/var/lib/node_exporter/etcd-copy.prom"
TOKEN = "s3cret-token"
CLUSTER = f"--endpoints https://127.0.0.1:2379 --cacert {PKI}/ca.crt --cert {PKI}/client.crt --key {PKI}/client.key"
READING = {
    "Version": "2012-10-17",
    "Statement": [
        {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetObject"], "Resource": f"arn:aws:s3:::{BUCKET}*"}
    ],
}

PING_SERVICE = """
import signal
from support.stores.http_server import FixedAnswerServer
class Log(list):
    def append(self, request):
        print(*request, file=open("/root/pings", "a"), flush=True)
with FixedAnswerServer() as service:
    service.requests = Log()
    print(service.url, end="", file=open("/root/ping-url", "w"), flush=True)
    signal.pause()
"""


def python_command(code):
    return ["env", f"PYTHONPATH={Path(__file__).parents[1]}", sys.executable, "-B", "-c", code]


def call_store(host, code):
    """Runs Python on a machine, where `store` is the administrator's access to MinIO."""
    head = f"from support.stores.object_stores import S3Server; store = {STORE!r}\n"
    return host.machine.run_checked(*python_command(head + code))


def bring_program(host, path):
    """The machines reach no mirror, so they get this computer's program with its libraries."""
    home = f"/opt/{path.name}"
    libraries = re.findall(
        r"(/\S+) \(0x", subprocess.run(["ldd", path], capture_output=True, text=True, check=False).stdout
    )
    host.host_path(home).mkdir()
    for file in (path, *libraries):
        shutil.copy(file, host.host_path(home))
    loader = "".join(f"{home}/{Path(file).name} --library-path {home} " for file in libraries if "/ld-" in file)
    host.write(f"/usr/local/bin/{path.name}", f'#!/bin/sh\nexec {loader}{home}/{path.name} "$@"\n', 0o755)


def set_up_keeper(host, settings):
    for path in (PROGRAMS / "bin/rclone", shutil.which("curl"), shutil.which("jq")):
        bring_program(host, Path(path))
    steps.bring_bundle(host)
    steps.KEY.write(host.host_path("/root/backup-key.txt"))
    # The machine has etcd already.
    paste(host, re.sub(r"apt-get [\w -]+\w|dcos-etcdctl install-etcd \S+", "true", INSTALL.text))
    paste(host, COPY.text)

    host.machine.spawn("/root/ping.log", *python_command(PING_SERVICE))
    address = host.host_path("/root/ping-url")
    url = wait_until(lambda: address.exists() and address.read_text())
    role = f"RoleArn='arn:minio:iam:::role/keeper', RoleSessionName='keeper', Policy={json.dumps(READING)!r}"
    show = "print(key['AccessKeyId'], key['SecretAccessKey'], key['SessionToken'])"
    key, secret, token = call_store(
        host, f"key = store.connect('sts').assume_role({role})['Credentials']; {show}"
    ).split()
    original = {"ACCESS_KEY_ID": key, "SECRET_ACCESS_KEY": secret, "ENDPOINT": STORE.endpoint}
    steps.edit(host, ENV_FILE, {f"RCLONE_CONFIG_ORIGINAL_{name}": value for name, value in original.items()})
    steps.edit(host, ENV_FILE, settings | {"PING_URL": f"{url}/{TOKEN}"})
    paste(host, f"echo RCLONE_CONFIG_ORIGINAL_SESSION_TOKEN={token} >> {ENV_FILE}")
    paste(host, f"{{ {START.text} }} || {{ journalctl --unit keep-etcd-copy >&2; false; }}")
    assert host.systemctl("is-active", "keep-etcd-copy.timer") == "active\n"
    host.systemctl("stop", "keep-etcd-copy.timer")
    return secret


def run_keeper(host, **changes):
    """Returns the ping of one run with changed settings. The unit's state and the metrics must agree with it."""
    settings = host.host_path(ENV_FILE).read_text()
    steps.edit(host, ENV_FILE, changes)
    host.write("/root/pings", "")
    host.machine.run("systemctl", "reset-failed", "keep-etcd-copy")
    has_failed = host.machine.run("systemctl", "start", "keep-etcd-copy", timeout=steps.SLOW).returncode != 0
    host.write(ENV_FILE, settings, 0o600)
    ping = host.host_path("/root/pings").read_text()
    assert ping.startswith(f"POST /{TOKEN}/fail " if has_failed else f"GET /{TOKEN} "), ping
    assert f'_alarms{{repository="keep-etcd-copy"}} {int(has_failed)}\n' in host.host_path(TEXTFILE).read_text()
    return ping


@pytest.mark.parametrize(
    "settings",
    [{}, {"REPOSITORY": "s3://offsite/etcd/", **STORE.environment}],
    ids=["directory", "bucket"],
)
def test_the_ping_says_whether_the_copy_can_be_restored(tmp_path, settings):
    with ManagedMachines(tmp_path / "machines", "m") as cluster, steps.run_store(cluster):
        cluster.run("systemctl start --no-block etcd")
        cluster.wait()
        member, keeper, _ = cluster.machines
        steps.bring_keys(member)

        def back_up():
            """Returns the path of the backup, which is saved even if it lacks a key."""
            flags = f"--env-file /root/rescue.env --recipient {steps.KEY.public} --include /root/config {CLUSTER}"
            return json.loads(member.run(f"dcos-etcdctl backup {flags} --json || true"))["path"]

        write_config(member.host_path("/root/config"), key=OLD)
        member.connect().put(f"{KEY}a".encode(), seal("key"))
        back_up()
        call_store(member, "store.connect().create_bucket(Bucket='offsite')")
        secret = set_up_keeper(keeper, settings)
        assert keeper.host_path("/root/pings").read_text().startswith(f"GET /{TOKEN} ")

        wait_for_next_second()
        assert "[backup-too-old]" in run_keeper(keeper, MAX_AGE="1s")
        KEYS[1].write(keeper.host_path("/root/other.txt"))
        assert "the step 'drill'" in run_keeper(keeper, DCOS_ETCD_IDENTITY="/root/other.txt")
        assert "the step 'copy'" in run_keeper(keeper, RCLONE_CONFIG_ORIGINAL_SECRET_ACCESS_KEY="wrong")

        write_config(member.host_path("/root/config"), key=NEW)
        back_up()
        assert re.search(r"the step 'drill'.*aescbc:v1:key", run_keeper(keeper), re.DOTALL)
        write_config(member.host_path("/root/config"), key=OLD)
        back_up()
        assert run_keeper(keeper).startswith("GET")

        place = f"Bucket={BUCKET!r}, Key={back_up().removeprefix(f'{STORE.url}/')!r}"
        read = f"content = bytearray(store.connect().get_object({place})['Body'].read()); content[-20] ^= 1"
        call_store(member, f"{read}; store.connect().put_object({place}, Body=content)")
        assert "is corrupt" in run_keeper(keeper)

        keeper.write("/usr/local/bin/rclone", "#!/bin/sh\nexec sleep infinity\n", 0o755)
        keeper.write("/etc/systemd/system/keep-etcd-copy.service.d/short.conf", "[Service]\nTimeoutStartSec=2\n")
        keeper.systemctl("daemon-reload")
        assert "result is timeout" in run_keeper(keeper)

        keeper.host_path(ENV_FILE).unlink()
        assert keeper.machine.run("systemctl", "start", "keep-etcd-copy").returncode == 1
        assert 'id="settings-failed"' in keeper.host_path(TEXTFILE).read_text()
        journal = keeper.read_journal()
        assert [text for text in (TOKEN, secret, STORE.secret_access_key) if text in journal] == []
