"""Distributes the tests to the worker processes of pytest-xdist."""

import re

from xdist.scheduler import LoadGroupScheduling  # type: ignore[import-untyped]

GROUP = re.compile(r"@\w+$")
"""What the base class appends to the id of a test that has a group."""

SPLIT = ("tests/docs/test_docs.py::", "tests/rust/")
"""Files with slow tests that share no fixture. Each of their tests may run in another worker."""

WITH_OBJECT_STORE = (
    "tests/dcos/fake_master/test_live.py",
    "tests/repository/test_object_store",
    "tests/repository/test_repository.py",
)
"""Files that run in the same worker, because each worker needs seconds to start its object store."""


class WorkerScheduling(LoadGroupScheduling):  # type: ignore[misc]
    """Runs all tests of a group or a file in one worker, because they share fixtures."""

    def _split_scope(self, nodeid: str) -> str:
        if group := GROUP.search(nodeid):
            return group[0]
        if nodeid.startswith(WITH_OBJECT_STORE):
            return "object store"
        return nodeid if nodeid.startswith(SPLIT) else nodeid.partition("::")[0]
