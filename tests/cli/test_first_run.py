"""Runs each command as it is first typed: with only its required arguments, beside a plain etcd and without one."""

import shutil
import sys
from pathlib import Path

import pytest

from dcos_etcd.cli._parsing.help import COMMANDS, HIDDEN_COMMANDS
from dcos_etcd.testing import EtcdBinaries
from support import bare_machine
from support.command_line import has_crashed
from support.first_run import OUTCOMES, SERVICES, WRITERS, list_required, write_backups

PROGRAM = Path(sys.executable).with_name("dcos-etcdctl")

NEED_ETCD = (
    "backup",
    "record",
    "diagnostic",
    "defrag --dry-run",
    "defrag --yes",
    "revert --revisions=2 --dry-run",
    "put-back --yes",
)
REFUSED = (1, "http://127.0.0.1:2379: Connection refused")


@pytest.fixture(autouse=True)
def namespaces():
    if obstacle := bare_machine.find_obstacle():
        pytest.skip(f"this needs user namespaces: {obstacle}")


@pytest.fixture(scope="module")
def backups(tmp_path_factory):
    return write_backups(tmp_path_factory.mktemp("backups"))


@pytest.mark.parametrize("has_etcd", [True, False], ids=["etcd", "no etcd"])
@pytest.mark.parametrize("line", {**COMMANDS, **HIDDEN_COMMANDS, **OUTCOMES})
def test_only_the_required_arguments(line, has_etcd, backups, tmp_path):
    command, *more = line.split()
    status, text = REFUSED if line in NEED_ETCD and not has_etcd else OUTCOMES[line]
    if command not in WRITERS:
        shutil.copytree(backups, tmp_path, dirs_exist_ok=True)

    done = bare_machine.run(
        [PROGRAM, command, *list_required(command), *more],
        tmp_path,
        etcd=EtcdBinaries.find().etcd,
        starts_etcd=has_etcd,
        stop_at=text if command in SERVICES and status == 0 else "",
    )

    assert not has_crashed(done.stdout)
    assert text in done.stdout
    assert done.returncode == status, done.stdout


def test_diagnostic_works_in_a_deleted_directory(tmp_path):
    command = ["sh", "-c", 'mkdir gone && cd gone && rmdir ../gone && exec "$0" diagnostic', PROGRAM]

    done = bare_machine.run(command, tmp_path, etcd=EtcdBinaries.find().etcd, starts_etcd=True)

    assert OUTCOMES["diagnostic"][1] in done.stdout
    assert done.returncode == 0


@pytest.mark.parametrize("flag", ["--data-dir=disk", "--data-dir=disk/new/data", "--wal-dir=disk/wal"])
def test_a_dry_run_warns_of_a_read_only_disk(flag, backups, tmp_path):
    script = 'mkdir disk && mount -t tmpfs -o ro none disk && exec "$0" restore --dry-run "$@"'
    command = ["sh", "-c", script, PROGRAM, backups / "etcd.tar.zst", flag]

    done = bare_machine.run(command, tmp_path, etcd=EtcdBinaries.find().etcd, starts_etcd=False)

    assert f"the real restore would fail: creating a file in {tmp_path}/disk: Read-only file system;" in done.stdout
    assert done.returncode == 0


@pytest.mark.parametrize("has_etcd", [True, False], ids=["etcd", "no etcd"])
def test_diagnostic_prefers_the_default_endpoint_to_the_variables_of_a_container(has_etcd, tmp_path):
    variables = ("ETCD_NAME=etcd1", "ETCD_DATA_DIR=/etcd-data", "ETCD_ADVERTISE_CLIENT_URLS=http://etcd1:2379")
    command = ["env", *variables, "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379", PROGRAM, "diagnostic"]

    done = bare_machine.run(command, tmp_path, etcd=EtcdBinaries.find().etcd, starts_etcd=has_etcd)

    assert (done.returncode, "no etcd data" in done.stdout) == ((0, False) if has_etcd else (1, True)), done.stdout
