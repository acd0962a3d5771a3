"""Tests that `verify` writes no copy of the files that `backup` writes."""

import json
import resource

import pytest

import dcos_etcd
from support.command_line import run
from support.stores.age import KEYS


def forbid_files():
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))


@pytest.mark.parametrize("kind", ["tar.zst", "tar.gz", "tar", "db"])
@pytest.mark.parametrize("is_remote", [False, True], ids=["file", "bucket"])
def test_an_encrypted_backup_is_verified_without_a_file(etcd_state, object_store, tmp_path, kind, is_remote):
    path = f"{object_store.url if is_remote else tmp_path}/one-pass.{kind}.age"
    etcd_state.put("secret", "x" * 10_000)
    dcos_etcd.backup(path, recipients=KEYS[0].public, **etcd_state.access)
    identity = KEYS[0].write(tmp_path / "key")

    done = run("verify", path, "--json", f"--identity={identity}", preexec_fn=forbid_files)

    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["status"]["hash"] == dcos_etcd.status(path, identity=identity).hash
