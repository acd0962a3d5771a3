"""Tests of the wheel for ARM64. `test_packages.py` runs them in an emulated Python."""

import json
import platform
import subprocess
import sys
from pathlib import Path

import pytest

import dcos_etcd
from dcos_etcd.testing import Cluster
from support.etcd.diagnosing import LONG_TIMEOUT_FLAGS
from support.stores.age import KEYS

AARCH64 = (183).to_bytes(2, "little")
"""The field `e_machine` of an ELF header, which begins at byte 18."""


def run(*arguments):
    return json.loads(subprocess.check_output([sys.executable, "-m", "dcos_etcd", *map(str, arguments), "--json"]))


def test_the_core_is_built_for_arm64():
    header = Path(dcos_etcd._core.__file__).read_bytes()[:20]

    assert (platform.machine(), header[18:]) == ("aarch64", AARCH64)


@pytest.mark.parametrize("name", ["etcd.tar.zst.age", "etcd.tar.gz.age"])
def test_etcd_starts_from_an_encrypted_backup_over_tls(name, tmp_path):
    backup, identity = tmp_path / name, KEYS[0].write(tmp_path / "identity")
    with Cluster(3, tls=True, directory=tmp_path / "cluster") as cluster:
        for number in range(20):
            cluster.put(f"/app/{number}", f"value {number}" * 1000)
        saved, tls = cluster.etcdctl("get", "--prefix", ""), cluster.certificates
        access = f"--cacert={tls.ca}", f"--cert={tls.client_cert}", f"--key={tls.client_key}", *LONG_TIMEOUT_FLAGS
        run("backup", backup, f"--endpoints={cluster.endpoints[0]}", *access, f"--recipient={KEYS[0].public}")
        cluster.etcdctl("del", "--prefix", "")
        cluster.stop()

        for member in cluster.members:
            run("restore", backup, "--replace", f"--identity={identity}", *member.restore_flags)
        cluster.start()

        assert backup.read_bytes().startswith(b"age-encryption.org/v1")
        assert (cluster.etcdctl("get", "--prefix", ""), len(saved.splitlines())) == (saved, 40)
        assert run("diagnostic", f"--endpoints={','.join(cluster.endpoints)}", *access)["ok"]
