"""The log on the command line: `--verbose`, `--debug`, and the lines of the recorder."""

import base64
import json
import re
import signal
import subprocess
import sys

import pytest

from dcos_etcd._calls import log as package_log
from dcos_etcd.cli._log import print_log
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, cluster_flags, environment
from support.stores.age import KEYS
from support.stores.http_server import FixedAnswerServer
from support.terminal import run_python
from support.waiting import TIMEOUT

TIME = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z"
MARK = "t0psecret"


@pytest.fixture
def snapshot(tmp_path):
    make_snapshot(tmp_path / "a\x1b[2J\nb.db", {"key": "value"})
    return tmp_path / "a\x1b[2J\nb.db"


@pytest.mark.parametrize(
    ("before", "after", "variable", "levels"),
    [
        ([], [], "", set()),
        (["-v"], [], "", {"INFO"}),
        ([], ["--verbose", "--quiet"], "false", {"INFO"}),
        (["--debug"], [], "", {"INFO", "DEBUG"}),
        (["--debug=true"], ["-v"], "", {"INFO", "DEBUG"}),
        ([], ["--debug"], "0", {"INFO", "DEBUG"}),
        ([], [], "true", {"INFO", "DEBUG"}),
        ([], ["--debug=false"], "true", set()),
    ],
)
def test_flags_choose_the_level(snapshot, before, after, variable, levels):
    result = call_main(*before, "verify", snapshot, *after, ETCDCTL_DEBUG=variable)

    assert result.returncode == 0
    assert {re.match(rf"{TIME} (\w+) \[verify\] ", line)[1] for line in result.stderr.splitlines()} == levels
    assert "\x1b" not in result.stderr


def test_verbose_prints_timings_but_no_other_debug_records(capsys, caplog):
    with print_log("drill", verbose=True, debug=False), package_log.timed("drill", "starting"):
        package_log.debug("drill", "a detail")

    assert re.fullmatch(rf"{TIME} INFO \[drill\] starting took \S+ s\n", capsys.readouterr().err)
    assert {record.levelname for record in caplog.records} == {"DEBUG"}


def test_json_is_the_same_with_a_log(snapshot):
    plain, logged = (call_main("status", snapshot, "-w", "json", *flags).stdout for flags in ([], ["--debug"]))

    assert json.loads(logged) == json.loads(plain)


def test_a_record_removes_the_progress_line(snapshot):
    code = """if True:
        import sys
        from dcos_etcd import cli
        from dcos_etcd._calls import progress
        progress._DELAY_SECONDS = 0
        sys.exit(cli.main(sys.argv[1:]))
    """
    status, output = run_python(code, "verify", "-v", str(snapshot))

    assert status == 0
    assert "checking [" in output
    shown = [line.rpartition("\r\x1b[K")[2] for line in output.split("\n") if " INFO " in line]
    assert shown
    assert all(re.match(TIME, line) for line in shown), shown


@pytest.mark.slow
def test_debug_shows_the_work_but_no_keys_values_or_secrets(etcd_cluster, object_store, scratch):
    cluster = etcd_cluster(members=1, tls=True, auth=("root", f"{MARK}-password"))
    cluster.start()
    cluster.put(f"/{MARK}-key", f"{MARK}-value")
    repository = f"{object_store.url}/log-{scratch.name}/"
    access = ["--endpoints=https://127.0.0.1:1", *cluster_flags(cluster.access)]
    keys = [f"--identity={KEYS[0].write(scratch / 'key.txt')}"]
    recipient = f"--recipient={KEYS[0].public}"
    variables = {"AWS_SECRET_ACCESS_KEY": f"{MARK}-aws", "AWS_SESSION_TOKEN": f"{MARK}-session"}

    command = [sys.executable, "-m", "dcos_etcd", "--debug", "record", repository, recipient]
    with subprocess.Popen([*command, *access], stderr=subprocess.PIPE, text=True, env=environment(**variables)) as job:
        try:
            log = ""
            while "record: backup: " not in log and (line := job.stderr.readline()):
                log += line
            cluster.put(f"/{MARK}-later", f"{MARK}-later-value")
        finally:
            job.send_signal(signal.SIGTERM)
        log += job.stderr.read()
        assert job.wait(TIMEOUT) == 0, log
    assert all(re.match(TIME, line) for line in log.splitlines()), log
    assert "dcos-etcdctl: record: stopped: " in log.splitlines()[-1]

    cluster.etcdctl("del", f"/{MARK}-key")
    with FixedAnswerServer() as service:
        service.first_answers = [b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n"]
        ping = f"--ping-url={service.url.replace('//', f'//user:{MARK}@')}/{MARK}?token={MARK}"
        for status, *arguments in [
            (0, "restore", repository, "--at=now", f"--data-dir={scratch / 'data'}", f"--prefix=/{MARK}", *keys),
            (0, "get", repository, f"/{MARK}-later", "--at=now", *keys),
            (0, "keys", repository, *keys),
            (0, "stats", repository, *keys),
            (0, "verify", repository, *keys),
            (1, "diff", repository, cluster.endpoints[0], *cluster_flags(cluster.access)[1:], *keys),
            (0, "put-back", repository, f"--prefix=/{MARK}", "--at=now", "--yes", *access, *keys),
            (0, "backup", repository, recipient, ping, *access),
            (0, "drill", repository, "--members=1", *keys),
            (0, "list", repository, *keys),
            (0, "prune", repository, "--keep-last=1", "--yes", *keys),
            (0, "diagnostic", *cluster_flags(cluster.access)),
            (1, "backup", scratch / "x.db", f"--user=root:{MARK}-wrong", *cluster_flags(cluster.access)[:-1]),
        ]:
            result = call_main(*arguments, "--debug", **variables)
            assert result.returncode == status, result.stderr
            assert re.match(TIME, result.stderr), arguments
            log += "".join(line for line in result.stderr.splitlines(keepends=True) if re.match(TIME, line))

    secrets = [MARK, MARK.encode().hex(), str(list(MARK.encode()))[1:-1], "AGE-SECRET-KEY", "PRIVATE KEY", "Signature"]
    secrets += [base64.b64encode(f"/{MARK}".encode()).decode()[:12], object_store.access_key_id]
    assert [secret for secret in secrets if secret in log] == []
    topics = "backup client compare diagnose drill ping prune put_back record repository restore storage verify"
    assert set(re.findall(rf"^{TIME} \w+ \[(\w+)\]", log, re.MULTILINE)) == set(topics.split())
    for expected in [
        "can't connect to https://127.0.0.1:1",
        f"{cluster.endpoints[0]} sends the snapshot",
        f"chose the backup {repository}",
        "chose the change file ",
        "trying again in 1 s",
        "moving the directory into place took ",
    ]:
        assert expected in log
