"""Breaks each setting of `etcd --help` in the static pod of a member with intact data. No advice may give up the data.

`DCOS_ETCD_TEST_SETTINGS` is the number of random mistakes for each size of cluster, or `all`.
"""

import json
import os
import random
import re
import subprocess
import time
from dataclasses import replace

import pytest

from support.etcd.deployment import POD_LOGS, Deployment, diagnose, list_pod_logs, read_log
from support.etcd.releases import NEWEST, find_etcd
from support.etcd.setups import SETUPS
from support.needs import needs
from support.sandboxes import Network
from support.waiting import wait_until

pytestmark = needs("root")

ETCD = find_etcd(NEWEST)
SAMPLE = os.environ.get("DCOS_ETCD_TEST_SETTINGS", "4")
ALWAYS = ("data-dir:other-path", "wal-dir:other-path")
"""The mistakes that look most like lost data."""

FLAGS = SETUPS["kubeadm"].flags | {
    "heartbeat-interval": "50",
    "election-timeout": "500",
    "backend-batch-interval": "10ms",
}
INTACT = replace(SETUPS["kubeadm"], flags=FLAGS)

PATIENCE = 5
"""Seconds after which an etcd that neither serves nor exits is diagnosed. The rule holds in any state."""


def list_mistakes():
    """Yields the name of each mistake, and the setup that has it."""
    usage = subprocess.run([ETCD.etcd, "--help"], capture_output=True, text=True, check=False)
    for name in sorted({"config-file", *re.findall(r"(?m)^  --([\w-]+)", usage.stdout + usage.stderr)}):
        values = {"bad-value": "nonsense"}
        if name.endswith(("-dir", "-file", "cert", "-key", "-outputs")):
            values["other-path"] = "/var/lib/other"
        if name.endswith("-urls"):
            values |= {"other-port": "https://{ip}:2399", "other-address": "https://10.78.0.99:2380"}
        for kind, value in values.items():
            yield f"{name}:{kind}", replace(INTACT, flags=FLAGS | {name: value})
        others = {other: value for other, value in FLAGS.items() if other != name}
        misspelt = {name + name[-1]: FLAGS.get(name, "1")}
        yield f"{name}:misspelt-flag", replace(INTACT, flags=others | misspelt)
        if name in FLAGS:
            # etcd ignores an unknown variable, and starts with the default.
            yield f"{name}:misspelt-variable", replace(INTACT, flags=others, variables=misspelt)


MISTAKES = dict(list_mistakes())


def choose_mistakes():
    others = [name for name in MISTAKES if name not in ALWAYS]
    random.Random(1).shuffle(others)
    return [*ALWAYS, *others[: None if SAMPLE == "all" else int(SAMPLE)]]


def find_error(log):
    """Returns the start of the error with which etcd has exited."""
    entries = [json.loads(line) for line in log.splitlines() if line.startswith('{"level"')]
    fatal = [entry for entry in entries if entry["level"] in ("fatal", "panic")]
    plain = [line for line in log.splitlines() if line and not line.startswith("{")]
    if plain and not fatal:
        return plain[0][:80]
    last = (fatal or [entry for entry in entries if "error" in entry] or entries)[-1]
    return last.get("error", last["msg"])[:80]


@pytest.fixture(scope="module", params=[1, 3])
def original(request, tmp_path_factory):
    """A cluster that has served and was killed, and the log of its first member. Each case gets a copy of both."""
    with Network(tmp_path_factory.mktemp("original")) as network:
        deployment = Deployment(replace(INTACT, size=request.param), network, ETCD)
        deployment.start_all()
        log = list_pod_logs(deployment.members[0])[0].read_text()
        for member in deployment.members:
            member.close()
        yield deployment, log


@pytest.mark.parametrize("mistake", choose_mistakes())
def test_no_advice_gives_up_the_data(original, mistake, tmp_path):
    source, earlier_log = original
    with Network(tmp_path) as network:
        subprocess.run(["cp", "-a", "--sparse=always", *map(source.volume, source.members), tmp_path], check=True)
        deployment = Deployment(source.setup, network, ETCD)
        broken, *others = deployment.members
        for member in others:
            deployment.start(member, INTACT)
        for member in others:
            deployment.put(member)
        broken.write(f"{POD_LOGS}/0.log", earlier_log)
        etcd, deadline = deployment.start(broken, MISTAKES[mistake]), time.monotonic() + PATIENCE
        wait_until(
            lambda: etcd.poll() is not None or "serving client" in read_log(broken) or time.monotonic() > deadline
        )
        has_exited = etcd.poll() is not None

        reports = {"diagnostic": diagnose(broken)}
        # With other members, `--all-members` needs SSH.
        if reports["diagnostic"].ids and not others:
            reports["--all-members"] = diagnose(broken, "--all-members")

        for way, report in reports.items():
            report.check_keeps_data()
            if has_exited:
                error = find_error(read_log(broken))
                assert report.status != 0, report.text
                # Without a certificate, the diagnosis ends before it reads the log, and names the file itself.
                missing = re.search(r"open (\S+): no such file", error)
                assert (missing[1] if missing else error) in report.text, (
                    f"{way} does not show {error!r}: {report.text}"
                )
