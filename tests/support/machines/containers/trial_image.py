"""Runs `make image` with the Docker of a test machine: `python -m support.machines.containers.trial_image`.

The machine reaches no registry. So `target/image-wheels` replaces the stage that compiles, and a minimal Debian with
the CPython of the bundle stands in for the official Python image.
"""

import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from support.machines.containers.compose import DockerHost, boot_docker
from support.machines.hosts import PATH
from support.machines.namespaces import IMAGES
from support.paths import ROOT, TRIAL_IMAGE

PYTHON_IMAGE = "localhost/python:stand-in"


def import_python(host: DockerHost, cpython: Path) -> None:
    """Like the official image, the stand-in has its Python in `/usr/local`, and no bytecode."""
    left_out = [
        f"--exclude={pattern}" for pattern in ("./dev/*", "./usr/local/lib", "./usr/share/locale", "__pycache__", "*.a")
    ]
    programs = [path.relative_to(cpython) for path in cpython.glob("bin/python*")]
    files = [f"--directory={IMAGES / 'slim'}", ".", f"--directory={cpython}", "lib", *programs]
    moved = r"--transform=s,^\(bin\|lib\),usr/local/&,S"
    subprocess.run(["tar", "--create", f"--file={host.host_path('/python.tar')}", moved, *left_out, *files], check=True)
    host.docker("import", f"--change=ENV PATH={PATH}", '--change=CMD ["python3"]', "/python.tar", PYTHON_IMAGE)


def main(cpython: str) -> None:
    with tempfile.TemporaryDirectory() as scratch, boot_docker(Path(scratch, "machines")) as host:
        import_python(host, Path(cpython).resolve())
        docker = host.machine.enter("env", "-i", f"--chdir={ROOT}", f"PATH={PATH}", "docker")
        # BuildKit looks up the base image even of the stage that it skips.
        bases = f"--build-arg=RUST_IMAGE={PYTHON_IMAGE} --build-arg=PYTHON_IMAGE={PYTHON_IMAGE}"
        flags = f"--network=host --build-context=wheels=target/image-wheels {bases}"
        variables = [f"DOCKER={shlex.join(docker)}", f"ARGS={flags}", f"IMAGE_FILE={TRIAL_IMAGE.relative_to(ROOT)}"]
        subprocess.run(["make", "--no-print-directory", "image", *variables], cwd=ROOT, check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
