"""Runs a strict job, and looks at its repository as a monitor would."""

import json
import re
import shlex

import dcos_etcd
from support.command_line import call_main, cluster_flags
from support.waiting import wait_for_next_second


class Site:
    """A cluster, and the repository of its job."""

    def __init__(self, cluster, path):
        self.cluster, self.path, self.repository = cluster, path, dcos_etcd.Repository(path)

    def back_up(self, *flags, cluster=None):
        done = call_main("backup", f"{self.path}/", *cluster_flags((cluster or self.cluster).access), "--json", *flags)
        wait_for_next_second()
        return done

    def run_job(self, *flags, cluster=None):
        """Returns the ids of the problems of a strict job."""
        done = self.back_up("--strict", *flags, cluster=cluster)
        problems = [problem["id"] for problem in json.loads(done.stdout)["problems"]]
        assert done.returncode == bool(problems), done.stderr
        return problems

    def check(self, *flags):
        return call_main("check", str(self.path), *flags)

    def advised_flags(self):
        """Returns the flags of the one command that `check` advises."""
        done = self.check()
        [flags] = re.findall(rf"with: dcos-etcdctl check {self.path}/? (--accept \S+)", done.stdout + done.stderr)
        return shlex.split(flags)

    def accept(self):
        before = self.files()
        assert self.check("--strict", *self.advised_flags()).returncode == 0
        assert before < self.files(), "an acceptance adds a file, and deletes none"

    def files(self):
        return set(self.path.rglob("*"))

    def assert_lasts(self, name, *flags, fails=True):
        for _ in range(3):
            assert self.run_job("--keep-last=1", "--keep-within=0", *flags) == [name]
        assert self.check("--strict").stdout.startswith(f"failed: {name}\n")
        assert (self.check().returncode, self.check("--strict").returncode) == (int(fails), 1)
        assert [warning.id for warning in self.repository.list().named_warnings] == [name]

    def assert_quiet(self, *flags):
        assert self.run_job(*flags) == []
        assert self.check("--strict").returncode == 0
        assert self.repository.list().named_warnings == ()
