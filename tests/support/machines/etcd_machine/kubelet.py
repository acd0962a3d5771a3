"""A stand-in for the kubelet. It runs the command of each static pod while its manifest exists."""

from __future__ import annotations

import contextlib
import re
import time
from pathlib import Path

from service import Service

MANIFESTS = Path("/etc/kubernetes/manifests")


def prepare(manifest: str | None) -> list[str]:
    """Create the volumes of a pod, and return its command."""
    if manifest is None:
        return []
    for path in re.findall(r"path: (.*)\n +type: DirectoryOrCreate", manifest):
        Path(path).mkdir(parents=True, exist_ok=True)
    [command] = re.findall(r"- command:\n((?:    - .*\n)+)", manifest)
    return re.findall(r"^    - (.*)", command, re.MULTILINE)


def read_manifests() -> dict[str, str]:
    """Return the manifests by the name of the pod. Like the kubelet, read every file that is not hidden."""
    found = {}
    for path in sorted(MANIFESTS.glob("[!.]*")):
        with contextlib.suppress(OSError):
            text = path.read_text()
            if name := re.search(r"^  name: (.*)", text, re.MULTILINE):
                found.setdefault(name[1], text)
    return found


def main() -> None:
    pods: dict[str, Service] = {}
    while True:
        manifests = read_manifests()
        pods |= {name: Service(name) for name in manifests.keys() - pods.keys()}
        for name, pod in pods.items():
            pod.poll(manifests.get(name), prepare(manifests.get(name)))
        time.sleep(0.1)


if __name__ == "__main__":
    main()
