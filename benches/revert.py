"""Measures the plan of `revert` for 10,000 deleted objects among a million revisions: `make bench NAME=revert`.

The objects are copies of those in the stored test cluster. They are deleted in the middle of the recording, and their
namespaces stay. Of the other revisions, half renew the leases of nodes, a tenth write Events, and the rest create,
change and delete the pods of a Deployment. A real API server has the state after the last revision.
"""

from __future__ import annotations

import importlib
import json
import os
import random
import re
import shlex
import shutil
import subprocess
import uuid
from contextlib import contextmanager
from functools import partial
from itertools import chain, count, cycle, islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

import dcos_etcd
from change_log import Recorder, find_last_revision, read_revision
from dcos_etcd.testing import make_snapshot
from fill import run_server
from put_revisions import PutConnection, encode_header, encode_varint
from report import format_mib, format_table
from runner import OURS, Benchmark, MeasurementError, create_parser, open_benchmark, print_progress
from shapes import STORED
from support.kubernetes.accidents.kubectl import CountedKubectl

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

# mypy does not follow this import, and the control plane of the tests would not pass its strict rules.
control_plane = importlib.import_module("support.kubernetes.control_plane")

Change = tuple[bytes, bytes | None]
"""A key and its new value, or `None` for a deletion."""

REVISIONS, NAMESPACES, OBJECTS = 1_000_000, 50, 10_000

ORIGINALS = (
    "/registry/deployments/shop/web",
    "/registry/configmaps/shop/settings",
    "/registry/serviceaccounts/shop/web",
    "/registry/roles/shop/web:settings",
    "/registry/rolebindings/shop/web",
    "/registry/ingress/shop/web",
    "/registry/networkpolicies/shop/internal",
    "/registry/cronjobs/shop/invoices",
)

LEASES, EVENTS, PODS = 100, 20, 80
"""The writes of each kind in one batch."""

POD_WRITES = 4
"""The puts of a pod before its deletion."""

MAX_LAG = 8000
"""Revisions that may be unsaved. If the recorder is 10,000 behind, it takes a new backup instead."""


def main() -> None:
    """Run the measurements and print the table."""
    parser = create_parser(__doc__)
    parser.add_argument("--repositories", type=Path, help="existing directory in which recorded changes are kept")
    with open_benchmark(parser, gib=5) as bench:
        repository = (bench.options.repositories or bench.directory) / "deleted-objects"
        if not repository.exists():
            record_history(bench.directory, repository)
        with run_plane(bench.directory / "plane", repository) as plane:
            rows = measure_plans(bench, plane, repository)
    print(
        format_table(
            ["`revert --dry-run`", "seconds", "CPU seconds", "largest process, MiB", "kubectl processes"], rows
        )
    )


def measure_plans(bench: Benchmark, plane: Any, repository: Path) -> list[list[str]]:  # noqa: ANN401
    """Measure the command that `log` prints, and one for all revisions. Return the rows of the table.

    Raises:
        MeasurementError: `log` does not find the one mistake, or a plan does not create its objects.
    """
    kubectl = CountedKubectl(bench.directory / "bin", control_plane.find_program("kubectl"))
    variables = plane.environment | {"PATH": f"{kubectl.directory}{os.pathsep}{os.environ['PATH']}"}
    program = ["env", *(f"{name}={value}" for name, value in variables.items()), OURS]
    flags = [f"--encryption-config={plane.encryption_config}", *plane.flags]
    log = subprocess.check_output([*program, "log", str(repository), "--deleted", "-w", "json", *flags])
    mistakes = json.loads(log)["mistakes"]
    if len(mistakes) != 1 or plane.etcd.endpoints[0] not in mistakes[0]["revert"]:
        raise MeasurementError(f"`log` must find one mistake, with a command for this cluster: {mistakes[:3]}")
    everything = [f"--revisions={find_last_revision(repository) - REVISIONS + 1}-", "--deleted"]
    commands = {
        f"{OBJECTS:,} objects, in the range that `log` prints": shlex.split(mistakes[0]["revert"])[1:],
        f"the same, with `--deleted` in all {REVISIONS:,} revisions": ["revert", str(repository), *everything, *flags],
    }

    rows = []
    for title, arguments in commands.items():
        command = [*program, *arguments, "--dry-run"]
        kubectl.take_pids()
        steps = json.loads(subprocess.check_output([*command, "-w", "json"]))["plan"]["steps"]
        processes = len(kubectl.take_pids())
        if (created := sum(step["action"] == "create" for step in steps)) != OBJECTS:
            raise MeasurementError(f"{title}: the plan creates {created} objects")
        bench.repeat([partial(bench.measure, title, command)])
        runs = bench[title]
        rows.append([title, f"{runs.wall:.1f}", f"{runs.cpu:.1f}", format_mib(runs.peak), str(processes)])
    return rows


@contextmanager
def run_plane(directory: Path, repository: Path) -> Generator[Any]:
    """Run an API server with the last state of the repository, and without controllers."""
    directory.mkdir()
    with dcos_etcd.open(repository, revision=find_last_revision(repository)) as snapshot:
        # The control plane creates its own node.
        values = {one.key: one.value for one in snapshot.range() if not one.key.startswith(b"/registry/minions/")}
    plane = control_plane.ControlPlane(directory)
    shutil.copy(STORED.with_name("encryption.yaml"), plane.encryption_config)
    plane.etcd.restore(values)
    with plane, plane.without_controllers():
        yield plane


def record_history(directory: Path, repository: Path) -> None:
    """Let an etcd serve the stored cluster and the objects, and record `REVISIONS` changes of it."""
    dice = random.Random(1)  # noqa: S311 - the data must be repeatable
    with dcos_etcd.open(STORED, at="now") as snapshot:
        stored = {one.key: one.value for one in snapshot.range()}
    namespaces, objects = {}, {}
    for number in range(NAMESPACES):
        space = b"n%03x" % number
        namespaces[b"/registry/namespaces/" + space] = stored[b"/registry/namespaces/shop"].replace(b"shop", space)
        for position, original in enumerate(islice(cycle(map(str.encode, ORIGINALS)), OBJECTS // NAMESPACES)):
            key, value = copy_object(original, stored[original], b"%02x" % position, dice)
            objects[key.replace(b"shop", space)] = value.replace(b"shop", space)
    database = directory / "objects.db"
    make_snapshot(database, stored | namespaces | objects)

    with run_server(directory, database) as cluster:
        [member] = cluster.members
        recorder, connection = Recorder(repository, member.client_url), TransactionConnection(member.client_url)
        first = read_revision(cluster)
        with connection.socket:
            for batch in generate_history(stored, list(objects), dice):
                connection.write(batch)
                if connection.sent % 2000 == 0:
                    recorder.wait_until_true(partial(has_saved, recorder, first + connection.sent - MAX_LAG, first))
        recorder.stop_and_get_peak_memory(first + REVISIONS)
    print_progress(f"recorded {connection.sent} revisions")


def has_saved(recorder: Recorder, revision: int, first: int) -> bool:
    """Return whether a revision is in the backup of the revision `first`, or in a change file."""
    try:
        return revision <= max([first, *(file.last_revision for file in recorder.list_files())])
    except FileNotFoundError:  # the recorder has merged a file
        return False


def copy_object(key: bytes, value: bytes, suffix: bytes, dice: random.Random) -> tuple[bytes, bytes]:
    """Return a copy with a new UID, whose name ends with `suffix`. All lengths stay, so the protobuf is valid."""
    folder, _, old = key.rpartition(b"/")
    new = old[: -len(suffix)] + suffix
    value = value.replace(b"\n%c%s" % (len(old), old), b"\n%c%s" % (len(new), new), 1)
    uid = str(uuid.UUID(int=dice.getrandbits(128))).encode()
    return b"%s/%s" % (folder, new), re.sub(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", uid, value, count=1)


def generate_history(stored: dict[bytes, bytes], deleted: list[bytes], dice: random.Random) -> Iterator[list[Change]]:
    """Yield batches with `REVISIONS` changes. A batch has each key once, so the order of its changes is free."""
    size = LEASES + EVENTS + PODS
    work = islice(generate_work(stored, dice), (REVISIONS - len(deleted)) // size)
    yield from islice(work, REVISIONS // size // 2)
    for start in range(0, len(deleted), size):
        yield [(key, None) for key in deleted[start : start + size]]
        yield next(work)
    yield from work


def generate_work(stored: dict[bytes, bytes], dice: random.Random) -> Iterator[list[Change]]:
    """Yield batches of the normal work of a cluster, without an end."""

    def copy_all(prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        key = next(key for key in stored if key.startswith(prefix))
        return (copy_object(key, stored[key], b"%05x" % number, dice) for number in count())

    leases = list(islice(copy_all(b"/registry/leases/shop/"), LEASES))
    events = cycle(islice(copy_all(b"/registry/events/shop/"), 100 * EVENTS))
    new_pods = copy_all(b"/registry/pods/shop/web-")
    while True:
        pods = list(islice(new_pods, PODS))
        for _ in range(POD_WRITES):
            yield list(chain(leases, islice(events, EVENTS), pods))
        yield list(chain(leases, islice(events, EVENTS), ((key, None) for key, _ in pods)))


def encode_field(number: int, content: bytes) -> bytes:
    """Encode a string or a message as a field of protobuf."""
    return bytes([number << 3 | 2]) + encode_varint(len(content)) + content


class TransactionConnection(PutConnection):
    """A connection that sends transactions instead of puts, so that it can also delete keys."""

    def __init__(self, url: str) -> None:
        super().__init__(url)
        put, transaction = (encode_header(b":path", b"/etcdserverpb.KV/" + method) for method in (b"Put", b"Txn"))
        self.headers = self.headers.replace(put, transaction)

    def write(self, batch: list[Change]) -> None:
        """Write each change as a revision, and wait for all answers."""
        for key, value in batch:
            if value is None:
                operation = encode_field(3, encode_field(1, key))
            else:
                operation = encode_field(2, encode_field(1, key) + encode_field(2, value))
            frames = self.encode_next_put(encode_field(2, operation))
            while self.window < 0:
                self.receive_next_answers()
            self.socket.sendall(frames)
        while self.ended < self.sent:
            self.receive_next_answers()


if __name__ == "__main__":
    main()
