"""Hides each source of evidence from a healthy cluster and from a stopped one."""

import json
import re

import pytest

from recover.following import DIAGNOSTIC
from recover.sites import stop_all

pytestmark = pytest.mark.slow

START_SCRIPT = """set -e; pid=$(systemctl show etcd -p MainPID --value); mkdir -p /etc/systemd/system/etcd.service.d
tr '\\0' '\\n' </proc/$pid/environ | grep ^ETCD_ >/etc/etcd.vars || true
printf '#!/bin/sh\\nset -a\\n. /etc/etcd.vars\\nexec %s\\n' "$(tr '\\0' ' ' </proc/$pid/cmdline)" \\
    >/usr/local/bin/start.sh
chmod +x /usr/local/bin/start.sh
printf '[Service]\\nEnvironment=\\nEnvironmentFile=\\nExecStart=\\nExecStart=/usr/local/bin/start.sh\\n' \\
    >/etc/systemd/system/etcd.service.d/zz.conf
systemctl daemon-reload"""

HIDING = {
    "settings": START_SCRIPT,
    "data-dir": START_SCRIPT.replace(". /etc/etcd.vars", "%s\\nETCD_DATA_DIR=$(echo $ETCD_DATA_DIR)").replace(
        '"$(tr', '"$(cat /etc/etcd.vars)" "$(tr'
    ),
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
        runs = [
            first.machine.run("sh", "-c", f"{prefix}{line} -w json")
            for line in (DIAGNOSTIC, f"{DIAGNOSTIC} --all-members")
        ]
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
    assert not any("Remove the cause of the error" in text for text in healthy)
    assert [text for text in (*healthy, *stopped) if re.search(harm, text.partition("\nOnly if")[0])] == []
