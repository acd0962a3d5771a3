"""Restores the masters from the Python 3.6 of `dcos-shell`, with the bundle installed as the guide says."""

from functools import partial

import pytest

from client.places import PYTHON_36
from dcos.machines.guide import ARCHIVE, prepare_installation, read_steps
from dcos.machines.procedures import check_cluster, create_saved_cluster, raise_revision, run_command
from support.machines import hosts
from support.machines.bed import BACKUPS, DCOS_SHELL
from support.needs import needs
from support.waiting import repeat_until

pytestmark = needs("machines")


@pytest.fixture
def bed(tmp_path):
    (tmp_path / "saved").mkdir()
    with create_saved_cluster(tmp_path / "saved", variant="open").make_bed(tmp_path / "bed") as made:
        yield made


def provide_real_programs(bundle, master):
    prepare_installation(master)
    name = hosts.BUNDLE.rpartition("/")[2]
    renaming = f"--transform=s|^{bundle.name}|{name}|"
    master.machine.run_checked("tar", "-c", renaming, "-C", bundle.parent, "-f", f"{BACKUPS}/{name}.tar", bundle.name)
    master.machine.run_checked("mv", f"{BACKUPS}/{name}.tar", f"{BACKUPS}/{name}.tar.xz")
    # The libraries of the test bed stop each program that loads them. The child must not get them.
    script = "import os, sys; os.environ['LD_LIBRARY_PATH'] = '/opt/mesosphere/lib'"
    master.write("/opt/mesosphere/lib/python3.6/site-packages/sitecustomize.py", script)
    master.write("/opt/mesosphere/bin/python", f'#!/bin/sh\nunset LD_LIBRARY_PATH\nexec {PYTHON_36} -B "$@"\n', 0o755)


def call(code, master):
    script = f"import sys; from dcos_etcd import dcos; assert sys.version_info[:2] == (3, 6); print({code})"
    return master.machine.run_checked(DCOS_SHELL, "python", "-c", script)


def test_the_whole_procedure(bundle, bed):
    (_, install), *_, (_, example), (_, uninstall) = read_steps()
    bed.start()
    state = bed.leader.read_state()
    bed.run_on_each(partial(provide_real_programs, bundle))
    bed.run_on_each(partial(run_command, install))

    assert call(f"dcos.backup({ARCHIVE!r}).ok", bed.leader) == "True\n"
    bed.copy_to_all(ARCHIVE)
    bed.leader.etcdctl("del", "", "--prefix")
    bed.stop()
    restore = f"dcos.restore({ARCHIVE!r}).ok"
    assert bed.run_on_each(partial(call, restore)) == ["True\n"] * 3
    bed.start()

    check_cluster(bed, raise_revision(state))
    repeat_until(partial(call, "dcos.diagnostic().ok", bed.leader), "True\n".__eq__)
    assert run_command(example, bed.leader).endswith("\netcd is healthy\n")
    run_command(uninstall, bed.leader)
    assert "No module named" in bed.leader.machine.run(DCOS_SHELL, "python", "-c", "import dcos_etcd").stderr
