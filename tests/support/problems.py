"""The ids of the job's problems. They are read from the sources, so that a new one is tested too."""

import re

from dcos_etcd import _core
from support.paths import ROOT


def search(pattern, files):
    found = {name for file in ROOT.glob(files) for name in re.findall(pattern, file.read_text(encoding="utf-8"))}
    assert found, pattern
    return sorted(found)


STEPS = search(r'(?:(?:noting|describe)_failure\(|FailedStep\(step=)"(\w+)"', "python/dcos_etcd/_commands/**/*.py")
FAILURES = [f"{step}-failed" for step in STEPS]
CLASSES = {name: kind for name, (kind, _) in _core.problem_table().items()}
ALERTS = [name for name, kind in CLASSES.items() if kind == "alert"]
WARNINGS = [name for name, kind in CLASSES.items() if kind in ("event", "state")]
