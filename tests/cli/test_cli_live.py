"""Tests of `dcos-etcdctl` with real clusters. The tests in `cli/` need no server."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path

from dcos_etcd.testing import Cluster
from support.command_line import call_main, cluster_flags, environment, run
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS
from support.etcd.flags import QUICK_START
from support.needs import needs

AUTH_WARNING = "dcos-etcdctl: warning: authentication is enabled in the snapshot and stays enabled after a restore\n"


@needs("releases")
def test_backup_verify_restore_and_diagnose(tmp_path: Path) -> None:
    archive = tmp_path / "etcd.tar.zst"
    with Cluster(1, "3.6", auth=("root", "p:w"), directory=tmp_path / "old", extra_args=QUICK_START) as cluster:
        cluster.etcdctl("put", "a", "b")
        backup = run("backup", archive, *cluster_flags(cluster.access), "--stall-timeout", "1m", env=environment())
    assert (backup.returncode, backup.stderr) == (0, "")
    assert f"snapshot:      {archive}\n" in backup.stdout

    verified = call_main("verify", archive, "-w", "json")
    assert (verified.returncode, json.loads(verified.stdout)["valid"]) == (0, True)
    status = call_main("status", archive, "-w", "json")
    assert json.loads(status.stdout)["totalKey"] == 1

    with closing(Cluster(1, "3.7", auth=("root", "p:w"), directory=tmp_path / "new", extra_args=QUICK_START)) as new:
        [member] = new.members
        flags = [flag for flag in member.restore_flags if "token" not in flag]
        plan = call_main("restore", archive, *flags, "--dry-run")
        assert (plan.returncode, plan.stderr) == (0, AUTH_WARNING)
        assert "plan, nothing was written:" in plan.stdout
        assert not member.data_dir.exists()
        restored = run("restore", archive, *flags, "--bump-revision=1000", "-w", "json")
        assert (restored.returncode, restored.stderr) == (0, AUTH_WARNING)
        report = json.loads(restored.stdout)
        assert report["bumped_revision"] == report["revision"] + 1000
        second = call_main("restore", archive, *flags)
        assert (second.returncode, second.stdout) == (1, "")
        assert second.stderr.splitlines()[1].startswith("hint: choose another --data-dir")
        new.start()
        assert new.etcdctl("get", "a", "--print-value-only") == "b\n"
        diagnosed = call_main("diagnostic", *cluster_flags(new.access), "--expect", "127.0.0.1")
        assert (diagnosed.returncode, diagnosed.stdout.splitlines()[0]) == (0, "healthy")
        assert f"{member.id:x}" in diagnosed.stdout


def test_tls_flags_and_variables(tmp_path: Path) -> None:
    with Cluster(1, tls=True, directory=tmp_path / "cluster", extra_args=QUICK_START) as cluster:
        tls = cluster.access["tls"]
        variables = {"ETCDCTL_CACERT": str(tls.cacert), "ETCDCTL_CERT": str(tls.cert), "ETCDCTL_KEY": str(tls.key)}
        bare = cluster.endpoints[0].removeprefix("https://")
        assert call_main("diagnostic", "--endpoints", bare, *LONG_TIMEOUT_FLAGS, **variables).returncode == 0
        named = [*LONG_TIMEOUT_FLAGS, "--endpoints", cluster.endpoints[0], "--server-name"]
        assert call_main("diagnostic", *named, "localhost", **variables).returncode == 0
        other = call_main("backup", tmp_path / "a.tar.gz", *named, "other.example", **variables)
        assert (other.returncode, other.stdout) == (1, "")
        assert "--server-name" in other.stderr
        without_tls = call_main("backup", tmp_path / "a.tar.gz", "--endpoints", f"http://{bare}", **variables)
        assert (without_tls.returncode, without_tls.stdout) == (1, "")
