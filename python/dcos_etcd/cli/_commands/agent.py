"""The hidden command `dcos-etcdctl agent`, which `recover` runs on each member."""

import argparse
from contextlib import suppress
from pathlib import Path

from dcos_etcd._base import clock
from dcos_etcd._calls.waiting import pause
from dcos_etcd.cli._memory import tune_malloc
from dcos_etcd.cli._output import DONE
from dcos_etcd.cli._parsing.spec import Spec
lazy from dcos_etcd._cluster.agent import serve

_IDLE_TIME = 600


def _add_args(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--wait", action="store_true", help="keep an ephemeral container alive for its agents")


def _run(flags: argparse.Namespace) -> int:
    if flags.wait:
        _wait_until_idle()
        return DONE
    tune_malloc()
    serve()
    return DONE


def _wait_until_idle() -> None:
    """An ephemeral container can't be removed from its pod, so it must end by itself."""
    last_use = clock.monotonic()
    while clock.monotonic() - last_use < _IDLE_TIME:
        pause(1)
        for path in Path("/proc").glob("[0-9]*/cmdline"):
            with suppress(OSError):
                if path.read_bytes().endswith(b"\0agent\0"):
                    last_use = clock.monotonic()


SPEC = Spec(_add_args, _run, has_repository=False)
