"""Builds with maturin, and puts the commit of the checkout into the package, where `--version` finds it.

pip uses this module as the build backend. For other builds, it wraps a command:

    python tools/build_backend.py maturin build --release

Without a command, it only checks the operating system.
"""

from __future__ import annotations

import os
import runpy
import subprocess
import sys
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Generator

ROOT = Path(__file__).resolve().parent.parent
PACKAGE = ROOT / "python" / "dcos_etcd"

# The compiler would fail only after minutes, at a system call that this system lacks.
if sys.platform != "linux":
    sys.exit(
        "dcos-etcd builds and runs only on Linux. On macOS or Windows, use its container image: run "
        "'docker build .' in this directory, as described under 'Container image' in docs/install.md"
    )

# maturin warns if pyproject.toml names another backend.
os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"


@contextmanager
def stamped() -> Generator[None]:
    """Writes the commit for the time of a build, so that no later build finds it. A source package keeps its own."""
    module = runpy.run_path(str(PACKAGE / "_base" / "commit.py"))
    stamp, is_checkout = PACKAGE / module["STAMP"], (ROOT / ".git").exists()
    if stamp.exists() and not is_checkout:
        yield
        return
    stamp.unlink(missing_ok=True)
    try:
        commit = module["describe_checkout"](ROOT) if is_checkout else None
        stamp.write_text(f"{commit or ''}\n", encoding="utf-8")
        yield
    finally:
        stamp.unlink(missing_ok=True)


def __getattr__(name: str) -> object:
    """Returns a hook of maturin. Those that pack the files run with the stamp."""
    hook = getattr(import_module("maturin"), name)
    return stamped()(hook) if name in ("build_wheel", "build_sdist") else hook


if __name__ == "__main__" and sys.argv[1:]:
    with stamped():
        sys.exit(subprocess.run(sys.argv[1:], check=False).returncode)
