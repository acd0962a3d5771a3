"""Finds the commit of this installation, for `--version`.

A build puts it into the file `STAMP` of the package, so that a new commit recompiles nothing. The build also runs this
module, which therefore imports only the standard library.
"""

import os
import subprocess
from pathlib import Path

STAMP = "commit.txt"
_PACKAGE = Path(__file__).resolve().parent.parent


def find_commit(package: Path = _PACKAGE) -> str | None:
    """Return the commit of the package, or `None` if it is not known.

    An editable installation runs the files of its checkout, so git is asked. Its core may be from an earlier state.
    """
    root = package.parent.parent
    if package.parent.name == "python" and (root / ".git").exists():
        commit = describe_checkout(root)
        return f"{commit}, with an older core" if commit and _is_core_stale(package, root) else commit
    try:
        return (package / STAMP).read_text(encoding="utf-8").strip() or None
    except OSError:
        return None


def describe_checkout(root: Path) -> str | None:
    """Return the commit of a checkout, with `-dirty` if files differ from it. Return `None` if git fails."""
    # In a hook of git, these variables name another repository.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}

    def git(*arguments: str) -> str:
        command = ["git", "--no-optional-locks", "-C", str(root), *arguments]
        return subprocess.check_output(command, env=environment, stderr=subprocess.DEVNULL).decode(errors="replace")  # noqa: S603 - fixed arguments

    try:
        commit = git("rev-parse", "--short=10", "HEAD").strip()
        return f"{commit}-dirty" if git("status", "--porcelain", "--untracked-files=normal") else commit
    except OSError, subprocess.CalledProcessError:
        return None


def _is_core_stale(package: Path, root: Path) -> bool:
    """Return whether a source of the core is newer than the built module, which is the rule of `make build`."""
    built = max((path.stat().st_mtime for path in package.glob("_core*.so")), default=0)
    sources = [*root.glob("Cargo.*"), *root.glob("src/**/*.*"), *root.glob("crates/**/*.rs")]
    return any(path.lstat().st_mtime > built for path in sources)
