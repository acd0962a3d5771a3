"""Collects the license texts of the libraries in the wheel and the bundle.

    python tools/licenses.py CARGO_ABOUT   # writes the files LICENSE-*, which maturin puts into a wheel

cargo-about finds the texts of the crates. The other texts come from the packages that the libraries are copied from.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent

CRATES = ROOT / "LICENSE-crates.txt"
RUST_LIBRARY = ROOT / "LICENSE-rust-library.html"

NOTICES = ("NOTICE*", "aws-lc/LICENSE", "xz/COPYING.0BSD", "zstd/LICENSE")
"""Files of a crate that cargo-about can leave out: notices under the Apache license, and licenses of bundled C code."""


def ask_cargo_about(program: str) -> dict[str, Any]:
    """Returns the crates in the extension module, and their licenses. It accepts the licenses of `deny.toml`."""
    policy = tomllib.loads((ROOT / "deny.toml").read_text())
    settings = {
        "accepted": policy["licenses"]["allow"],
        "targets": policy["graph"]["targets"],
        "ignore-build-dependencies": True,
        "ignore-dev-dependencies": True,
        # A search of all source files takes many minutes. `NOTICES` has the deeper files that count.
        "max-depth": 1,
    }
    subprocess.run(["cargo", "fetch", "--quiet", "--locked"], cwd=ROOT, check=True)
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, "about.toml")
        config.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()))
        flags = ["--frozen", "--fail", "--features=python", "--format=json", f"--config={config}"]
        report: dict[str, Any] = json.loads(subprocess.check_output([program, "generate", *flags], cwd=ROOT))
    return report


def write_rust_licenses(cargo_about: str) -> None:
    """Writes the licenses of the crates, and those of Rust's standard library."""
    report = ask_cargo_about(cargo_about)
    sections = []
    # For a license file that it does not recognize, cargo-about gives a template without the copyright holders.
    unrecognized: set[str] = set()
    for found in report["licenses"]:
        users = "".join(f"\n  {user['crate']['name']} {user['crate']['version']}" for user in found["used_by"])
        sections.append(f"{found['name']}, used by:{users}\n\n{found['text']}")
        if not found["source_path"]:
            unrecognized.update(user["crate"]["name"] for user in found["used_by"])
    for crate in report["crates"]:
        patterns = (*NOTICES, "LICENSE*", "LICENSES/*") if crate["package"]["name"] in unrecognized else NOTICES
        directory = Path(crate["package"]["manifest_path"]).parent
        for path in sorted(path for pattern in patterns for path in directory.glob(pattern) if path.is_file()):
            text = path.read_text(encoding="utf-8")
            sections.append(f"{path.relative_to(directory)} of {directory.name}\n\n{text}")
    sysroot = subprocess.check_output(["rustc", "--print=sysroot"], cwd=ROOT, text=True).strip()
    shutil.copyfile(Path(sysroot, "share/doc/rust/COPYRIGHT-library.html"), RUST_LIBRARY)
    title = "The licenses of the Rust crates in dcos-etcd\n"
    CRATES.write_text(f"\n{'=' * 80}\n".join([title, *sections]), encoding="utf-8")


def copy_cpython_licenses(cpython: Path, copy: Path, target: Path) -> None:
    """Copies the licenses of a CPython, and of those of its libraries that `copy` contains, to `target`."""
    if (cpython / "licenses").is_dir():  # python-build-standalone
        shutil.copytree(cpython / "licenses", target, dirs_exist_ok=True)
        return
    packages = [json.loads(path.read_bytes()) for path in cpython.glob("conda-meta/*.json")]
    if not packages:
        raise SystemExit(f"the licenses of the libraries in this CPython are unknown: put them into {cpython}/licenses")
    for package in packages:
        if not any((copy / name).exists() for name in package["files"]):
            continue
        texts = [path for path in Path(package["extracted_package_dir"], "info/licenses").rglob("*") if path.is_file()]
        texts += [cpython / name for name in package["files"] if name.startswith("share/licenses/")]
        if not texts:
            raise SystemExit(f"micromamba's cache has no license of {package['name']}: delete {cpython}, and repeat")
        (target / package["name"]).mkdir(parents=True)
        for text in texts:
            shutil.copy(text, target / package["name"])


if __name__ == "__main__":
    write_rust_licenses(sys.argv[1])
