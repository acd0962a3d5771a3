"""Runs the commands of the guide for DC/OS operators on a test bed."""

from __future__ import annotations

import shutil
import sys
from functools import partial

from dcos.machines.guide import ARCHIVE, MASTERS_BY_COMMENT, prepare_installation, read_emergency_step, read_steps
from dcos.machines.procedures import SavedCluster, check_cluster, list_old_data_dirs, raise_revision, run_command
from support.machines.bed import DCOS_SHELL, OWN_TOOL_OUTPUT, DcosTestBed, Master
from support.machines.hosts import BUNDLE
from support.waiting import repeat_until


def test_steps_of_the_guide_restore_the_backup(bed: DcosTestBed) -> None:
    bed.start()
    state = raise_revision(bed.leader.read_state())
    bed.run_on_each(prepare_installation)
    # No Python starts with the libraries of this shell. Our command must not use them.
    assert bed.leader.machine.run(DCOS_SHELL, sys.executable, "-c", "").returncode != 0

    for where, text in read_steps():
        if "scp " in text:  # root can't log in to the masters
            bed.copy_to_all(ARCHIVE)
            continue
        is_alternative = "--masters" in text  # the guide shows this as another way to restore the stopped masters
        if is_alternative:
            bed.stop()
        # The restored cluster has taken writes, so a second restore needs a higher revision.
        command = text.replace("--masters", "--bump-revision 2000000000 --masters")
        bed.run_on_each(partial(run_command, command), MASTERS_BY_COMMENT[where](bed))
        if is_alternative:
            bed.start()
        if "tar -xf" in text:
            bed.run_on_each(partial(run_command, text))  # a second installation changes nothing
            assert bed.leader.machine.run_checked(DCOS_SHELL, "dcos-etcdctl-original") == OWN_TOOL_OUTPUT
        if "etcdctl backup" in text:
            bed.leader.etcdctl("del", "", "--prefix")
        if "systemctl start" in text:
            bed.wait()
            check_cluster(bed, state)
        if "check_etcd.py" in text:
            repeat_until(partial(run_command, text, bed.leader), lambda output: output.endswith("\netcd is healthy\n"))

    assert bed.run_on_each(lambda master: master.run_cli_checked()) == [OWN_TOOL_OUTPUT] * 3
    assert not bed.leader.path(BUNDLE).exists()
    assert "No module named" in bed.leader.machine.run(DCOS_SHELL, "python", "-Sc", "import dcos_etcd").stderr
    check_cluster(bed, raise_revision(state))
    assert [2, 2, 2] == [len(list_old_data_dirs(master)) for master in bed.masters]


def test_recover_steps_of_the_guide(bed: DcosTestBed, saved: SavedCluster) -> None:
    bed.enable_ssh()
    bed.start()
    from_backup, from_survivor = map(read_emergency_step, ("Restore from a backup", "The quorum is lost"))
    shutil.copyfile(saved.archive(), bed.leader.path(ARCHIVE))

    run_command(from_backup, bed.leader)
    assert bed.leader.read_state().keys == saved.state.keys

    bed.leader.connect().put(b"newer", b"than any backup")
    for master in bed.masters[1:]:
        master.kill()
        master.lose_data()
    run_command(from_survivor, bed.leader)

    for state in bed.run_on_each(Master.read_state):
        assert state.keys.keys() == {*saved.state.keys, b"newer"}
