"""Tests in a real Jupyter kernel: the notebooks of the documentation, tracebacks and progress bars."""

from __future__ import annotations

import contextlib
import lzma
import pickle
import re
import shutil
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
lazy import nbformat.v4
lazy from jupyter_client.manager import KernelManager
lazy from nbclient import NotebookClient
lazy from traitlets.config import Config

from dcos_etcd.testing import Cluster, make_snapshot
from support.command_line import cluster_flags
from support.etcd.releases import NEWEST, find_etcd
from support.needs import needs
from support.paths import ROOT

pytestmark = needs("programs")

NOTEBOOKS = sorted((ROOT / "docs" / "notebooks").glob("*.ipynb"))
STORED_CLUSTER = "tests/kubernetes/stored"

each_notebook = pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda path: path.stem)

Message = dict[str, Any]


def read_notebook(path: Path) -> Any:
    return nbformat.v4.reads(path.read_text(encoding="utf-8"))  # type: ignore[no-untyped-call]


@each_notebook
def test_notebooks_are_stored_without_output(path: Path) -> None:
    cells = [cell for cell in read_notebook(path).cells if cell.cell_type == "code"]

    assert cells
    assert [cell for cell in cells if cell.outputs or cell.execution_count] == []


def use_unix_sockets(directory: Path) -> dict[str, str]:
    """Return settings of a kernel. With TCP, another program could take the port before the kernel uses it."""
    return {"transport": "ipc", "ip": str(directory / "kernel")}


def run_notebook(notebook: Any, place: Path, sockets: Path) -> list[Any]:
    """Return the outputs of all cells."""
    config = Config(KernelManager=use_unix_sockets(sockets))
    NotebookClient(notebook, timeout=120, resources={"metadata": {"path": str(place)}}, config=config).execute()
    return [output for cell in notebook.cells for output in cell.get("outputs", [])]


@pytest.mark.slow_with_older_etcd
@each_notebook
@pytest.mark.parametrize("release_line", [NEWEST, "3.5.1"])
def test_notebooks_run_and_show_tables_and_plots(path, release_line, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("DCOS_ETCD_BINARIES", str(find_etcd(release_line).etcd.parent))
    notebook, directory = read_notebook(path), tmp_path_factory.mktemp("notebook")
    # A notebook can read the sample of Kubernetes by a relative path.
    shutil.copytree(ROOT / STORED_CLUSTER, directory / STORED_CLUSTER)
    (place := directory / path.parent.relative_to(ROOT)).mkdir(parents=True)
    outputs = run_notebook(notebook, place, directory)

    # Warnings are logged to stderr. Only the old etcd and the defragmentation of a single member deserve any.
    for cell in notebook.cells:
        logged = "".join(output.text for output in cell.get("outputs", []) if output.get("name") == "stderr")
        expected = "warning: " if "dcos_etcd.defrag(" in cell.source else r"warning: .*etcd 3\.5\.1"
        assert [line for line in logged.splitlines() if not re.match(expected, line)] == []
    tables = [output.data for output in outputs if "text/html" in output.get("data", {})]
    assert len(tables) >= 1
    assert all("text/plain" in data for data in tables)
    assert len([output for output in outputs if "image/png" in output.get("data", {})]) >= 1
    if path.stem == "who-filled-my-etcd":
        assert ("<td>defragmented</td>" in str(outputs)) == (release_line != "3.5.1")


def test_the_backup_drill_only_reads_the_users_cluster_and_prints_no_value(tmp_path_factory, monkeypatch):
    binaries, directory = find_etcd(NEWEST), tmp_path_factory.mktemp("notebook")
    monkeypatch.setenv("DCOS_ETCD_BINARIES", str(binaries.etcd.parent))
    notebook = read_notebook(ROOT / "docs" / "notebooks" / "backup-drill.ipynb")
    cells = {cell.id: cell for cell in notebook.cells}

    with Cluster(1, binaries=binaries, tls=True, auth=("root", "hunter2-login")) as own:
        own.put("/db/password", "hunter2-old")
        own.put("/db/rotated", "hunter2-old")
        (directory / "access").write_bytes(pickle.dumps(own.access))
        setting = "import pickle\naccess = pickle.loads(Path('access').read_bytes())"
        cells["cell-3"].source = cells["cell-3"].source.replace("access = None", setting)
        # The test stands in for an application, which changes a key after the backup.
        rotate = [str(binaries.etcdctl), *cluster_flags(own.access), "put", "/db/rotated", "hunter2-new"]
        cells["lost"].source = f"import subprocess\nsubprocess.check_output({rotate!r})\n{cells['lost'].source}"

        outputs = run_notebook(notebook, directory, directory)

        stored = own.etcdctl_json("get", "", "--prefix")
    assert (stored["header"]["revision"], stored["count"]) == (4, 2)
    assert "hunter2" not in str(outputs)
    shown = {name: cells[name].outputs[-1].data["text/html"] for name in ("cell-18", "cell-20", "lost")}
    assert {name: re.findall(r"/(?:db|backup-drill|app)/\w+", text) for name, text in shown.items()} == {
        "cell-18": [],
        "cell-20": ["/backup-drill/example"],
        "lost": ["/db/rotated"],
    }


# The tests below run single cells in a kernel.


class Kernel:
    """A running Jupyter kernel. `run` returns the messages that a cell sends to its notebook."""

    def __init__(self, directory: Path) -> None:
        self.manager = KernelManager(kernel_name="python3", **use_unix_sockets(directory))
        self.manager.start_kernel()
        self.client = self.manager.blocking_client()
        self.client.start_channels()
        self.client.wait_for_ready(timeout=60)

    def run(self, cell: str) -> list[Message]:
        messages: list[Message] = []
        self.client.execute_interactive(cell, output_hook=messages.append, timeout=60, store_history=True)
        return messages

    def run_and_get_traceback(self, cell: str) -> list[str]:
        """Run a cell that raises an error. Returns the lines of the traceback without colors."""
        [error] = [message["content"] for message in self.run(cell) if message["msg_type"] == "error"]
        return re.sub(r"\x1b\[[0-9;]*m", "", "\n".join(error["traceback"])).splitlines()


@pytest.fixture(scope="module")
def kernel(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kernel]:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        kernel = Kernel(tmp_path_factory.mktemp("kernel"))
    # With Pygments 3, IPython prints the codes of some colors as text, in any traceback.
    kernel.run("%colors nocolor\nimport dcos_etcd")
    yield kernel
    kernel.client.stop_channels()
    with contextlib.suppress(RuntimeError):
        kernel.manager.shutdown_kernel(now=True)


FAILING_CALL = 'dcos_etcd.member_list("http://127.0.0.1:1", dial_timeout=0.2, command_timeout=0.2)'


def test_a_traceback_shows_the_users_line_the_message_and_a_hint(kernel: Kernel) -> None:
    lines = kernel.run_and_get_traceback(FAILING_CALL)

    assert f"----> 1 {FAILING_CALL}" in lines
    assert lines[-2].startswith("NoEndpointAvailableError: ")
    assert lines[-1].startswith("hint: check the endpoints")


@pytest.mark.parametrize(
    "call",
    [
        FAILING_CALL,
        'dcos_etcd.plan_revert("missing", revisions=2)',
        'await dcos_etcd.aio.revert("missing", revisions=2)',
        'dcos_etcd.Repository("missing").prune()',
        'dcos_etcd.restore("missing", data_dir="new", revision=0)',
        'dcos_etcd.discover_member("missing")',
    ],
)
def test_a_traceback_has_no_frame_of_the_package(kernel, call):
    lines = kernel.run_and_get_traceback(call)

    assert f"----> 1 {call}" in lines
    assert [line for line in lines if line.startswith("File ")] == []


def test_a_warning_appears_once_in_each_run_of_a_cell(kernel, tmp_path):
    make_snapshot(plain := tmp_path / "etcd.db", {"/key": "value"})
    (packed := tmp_path / "etcd.db.xz").write_bytes(lzma.compress(plain.read_bytes()))
    cell = f"snapshot = dcos_etcd.open({str(packed)!r})\nsnapshot"

    for code in (cell, cell, "snapshot"):
        contents = [message["content"] for message in kernel.run(code)]
        shown = "".join(one.get("text", "") + one.get("data", {}).get("text/html", "") for one in contents)
        assert len(re.findall(r"[Ww]arning: ", shown)) == 1


PROGRESS = """
from dcos_etcd._calls import progress
progress._DELAY_SECONDS = 0
with progress.open_progress(True) as callback:
    callback("receive", 250, 1000)
    callback("receive", 1000, 1000)
    callback("check", 10, None)
"""


@pytest.mark.parametrize("error", ["", "    raise RuntimeError('no')"])
def test_the_progress_line_is_shown_and_removed(kernel: Kernel, error: str) -> None:
    messages = kernel.run(PROGRESS + error)

    contents = [message["content"] for message in messages if "display" in message["msg_type"]]
    assert len({content["transient"]["display_id"] for content in contents}) == 1
    first, *lines, last = (content["data"] for content in contents)
    assert first == {"text/plain": ""}
    assert [line["text/plain"].split(",")[0] for line in lines] == [
        "receiving [#####---------------] 250 B of 1.0 kB",
        "receiving [####################] 1.0 kB of 1.0 kB",
        "checking 10 B",
    ]
    assert last == {"text/html": "", "text/plain": ""}
    assert [message for message in messages if message["msg_type"] == "stream"] == []
