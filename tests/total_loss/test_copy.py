"""A second machine follows the guide, and keeps a copy of a bucket that it can only read."""

import json
import re
import sys
from pathlib import Path

import pytest

from support.docs.documents import PROTECTION_GUIDE, group_code_blocks
from support.kubernetes.sealed import KEY, NEW, OLD, seal, write_config
from support.machines.etcd_machines import PKI, ManagedMachines
from support.needs import needs
from support.stores.age import KEYS
from support.stores.object_stores import BUCKET
from support.waiting import wait_until
from total_loss import steps
from total_loss.steps import STORE, paste

pytestmark = [needs("machines", "stores"), pytest.mark.slow]

INSTALL, COPY, _, _, START = group_code_blocks(PROTECTION_GUIDE)["Copy every hour"]
ORIGINAL_FILE, ENV_FILE = "/etc/keep-etcd-original.env", "/etc/keep-etcd-copy.env"
UNIT = "/etc/systemd/system/keep-etcd-copy.service"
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


def set_up_job(host, settings):
    steps.bring_bundle(host)
    steps.KEY.write(host.host_path("/root/backup-key.txt"))
    # The machine has etcd already.
    paste(host, re.sub(r"dcos-etcdctl install-etcd \S+", "true", INSTALL.text))
    paste(host, COPY.text)

    host.machine.spawn("/root/ping.log", *python_command(PING_SERVICE))
    address = host.host_path("/root/ping-url")
    url = wait_until(lambda: address.exists() and address.read_text())
    role = f"RoleArn='arn:minio:iam:::role/second', RoleSessionName='second', Policy={json.dumps(READING)!r}"
    show = "print(key['AccessKeyId'], key['SecretAccessKey'], key['SessionToken'])"
    key, secret, token = call_store(
        host, f"key = store.connect('sts').assume_role({role})['Credentials']; {show}"
    ).split()
    steps.edit(host, ORIGINAL_FILE, STORE.environment | {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret})
    steps.edit(host, ENV_FILE, settings)
    paste(host, f"echo AWS_SESSION_TOKEN={token} >> {ORIGINAL_FILE}")
    paste(host, f"sed -i 's|^ExecStart=.*|& --ping-url {url}/{TOKEN}|' {UNIT}")
    paste(host, f"{{ {START.text} }} || {{ journalctl --unit keep-etcd-copy >&2; false; }}")
    assert host.systemctl("is-active", "keep-etcd-copy.timer") == "active\n"
    host.systemctl("stop", "keep-etcd-copy.timer")
    return secret


def run_job(host, file=ENV_FILE, **changes):
    """Returns the ping of one run with changed settings. The unit's state and the metrics must agree with it."""
    settings = host.host_path(file).read_text()
    steps.edit(host, file, changes)
    host.write("/root/pings", "")
    host.machine.run("systemctl", "reset-failed", "keep-etcd-copy")
    has_failed = host.machine.run("systemctl", "start", "keep-etcd-copy", timeout=steps.SLOW).returncode != 0
    host.write(file, settings, 0o600)
    ping = host.host_path("/root/pings").read_text()
    assert ping.startswith(f"POST /{TOKEN}/fail " if has_failed else f"GET /{TOKEN} "), ping
    [alarms] = re.findall(r'_alarms\{.*,role="copy"\} (\d+)', host.host_path(TEXTFILE).read_text())
    assert (alarms != "0") == has_failed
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
        member, second, _ = cluster.machines
        steps.bring_keys(member)

        def back_up():
            """Returns the path of the backup, which is saved even if it lacks a key."""
            flags = f"--env-file /root/rescue.env --recipient {steps.KEY.public} --include /root/config {CLUSTER}"
            return json.loads(member.run(f"dcos-etcdctl backup {flags} --json || true"))["path"]

        write_config(member.host_path("/root/config"), key=OLD)
        member.connect().put(f"{KEY}a".encode(), seal("key"))
        back_up()
        call_store(member, "store.connect().create_bucket(Bucket='offsite')")
        secret = set_up_job(second, settings)
        assert second.host_path("/root/pings").read_text().startswith(f"GET /{TOKEN} ")

        KEYS[1].write(second.host_path("/root/other.txt"))
        assert "[drill-failed]" in run_job(second, DCOS_ETCD_IDENTITY="/root/other.txt")
        assert "[copy-failed]" in run_job(second, ORIGINAL_FILE, AWS_SECRET_ACCESS_KEY="wrong")

        write_config(member.host_path("/root/config"), key=NEW)
        back_up()
        assert re.search(r"drill failed.*aescbc:v1:key", run_job(second), re.DOTALL)
        write_config(member.host_path("/root/config"), key=OLD)
        back_up()
        assert run_job(second).startswith("GET")

        place = f"Bucket={BUCKET!r}, Key={back_up().removeprefix(f'{STORE.url}/')!r}"
        read = f"content = bytearray(store.connect().get_object({place})['Body'].read()); content[-20] ^= 1"
        call_store(member, f"{read}; store.connect().put_object({place}, Body=content)")
        assert "is corrupt" in run_job(second)

        assert not list(second.host_path("/var/tmp").glob("*keep-etcd-copy*"))  # noqa: S108 - of the machine
        journal = second.read_journal()
        assert [text for text in (TOKEN, secret, STORE.secret_access_key) if text in journal] == []
