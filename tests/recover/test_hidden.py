"""Hides each source of evidence from a healthy cluster and from a stopped one, and checks what `diagnostic` measures."""

import json
import re

import pytest

from recover.following import DIAGNOSTIC, Operator
from recover.test_causes import diagnose, make_single
from recover.test_ordinary import ALL_MEMBERS, stop_all
from support.waiting import wait_until

START_SCRIPT = """set -e; pid=$(systemctl show etcd -p MainPID --value); mkdir -p /etc/systemd/system/etcd.service.d
tr '\\0' '\\n' </proc/$pid/environ | grep ^ETCD_ >/etc/etcd.vars || true
printf '#!/bin/sh\\nset -a\\n. /etc/etcd.vars\\nexec %s\\n' "$(tr '\\0' ' ' </proc/$pid/cmdline)" >/usr/local/bin/start.sh
chmod +x /usr/local/bin/start.sh
printf '[Service]\\nEnvironment=\\nEnvironmentFile=\\nExecStart=\\nExecStart=/usr/local/bin/start.sh\\n' \\
    >/etc/systemd/system/etcd.service.d/zz.conf
systemctl daemon-reload"""

HIDING = {
    "settings": START_SCRIPT,
    "log": "mount --bind /bin/false /usr/bin/journalctl",
    "other machines": "mount --bind /bin/false /usr/bin/ssh",
    "manager": "cp /usr/bin/systemctl /usr/local/bin/ && mount --bind /bin/false /usr/bin/systemctl",
    "unit": "printf '[Service]\\nExecStart=/usr/bin/etcd\\n' >/etc/systemd/system/etcd-old.service",
    "files": "",
}


@pytest.mark.parametrize("source", HIDING)
def test_hidden_evidence_never_leads_to_other_data(new_site, source):
    def list_advice():
        prefix = "setpriv --bounding-set=-dac_override,-dac_read_search " if source == "files" else ""
        runs = [first.machine.run("sh", "-c", f"{prefix}{line} -w json") for line in (DIAGNOSTIC, ALL_MEMBERS)]
        return [f"{one['id']}: {one['advice']}" for done in runs for one in json.loads(done.stdout)["findings"]]

    first = new_site.members[0]
    for member in new_site.members:
        member.run(HIDING[source])
    if source == "files":
        first.run(f"chmod 700 {first.data_dir}")

    healthy = list_advice()
    stop_all(new_site)
    stopped = list_advice()

    harm = "^data-dir-(missing|elsewhere|damaged)|dcos-etcdctl (recover|replace-member|restore)|member remove \\w"
    assert stopped
    assert [text for text in (*healthy, *stopped) if re.search(harm, text.partition("\nOnly if")[0])] == []


def test_a_crash_loop_is_a_warning(new_site):
    member = make_single(new_site)
    for count in (1, 2, 3):
        member.systemctl("kill", "--signal=KILL", member.unit)
        wait_until(lambda count=count: f"={count}" in member.systemctl("show", "--property=NRestarts", member.unit))
        new_site.wait([member])

    assert "member-restarts" in [finding["id"] for finding in diagnose(member)]
    assert Operator(new_site).diagnose(member, f"{DIAGNOSTIC} --unit {member.unit}") is None
