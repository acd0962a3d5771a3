"""What a test can need besides Python, the dependency group `test` and one etcd.

A test or a fixture asks for the fixture `needs_NAME`, and each test that depends on it gets the marker `NAME`.
"""

import os
from collections.abc import Collection
from dataclasses import dataclass

import pytest


@dataclass(frozen=True)
class Need:
    """`goals` are those of the Makefile that install it."""

    description: str
    goals: tuple[str, ...] = ()
    implies: tuple[str, ...] = ()


NEEDS = {
    "root": Need("root, for mounts, owners and network namespaces"),
    "programs": Need("the dependency group `dev`, and the programs that .ci/run installs"),
    "releases": Need("etcd 3.4 to 3.7"),
    "agents": Need("a cluster whose agents run behind the stand-in for docker", implies=("releases",)),
    "stores": Need("MinIO, Azurite, rclone and libfaketime", ("target/stores",)),
    "kubernetes": Need("a real API server", ("target/kubernetes",), ("releases",)),
    "machines": Need("test machines with systemd and sshd", ("machines",), ("root", "releases")),
    "kubeadm": Need("test machines with a kubelet", ("nodes", "target/kubernetes"), ("machines",)),
    "docker": Need("a test machine with Docker, and the image", ("nodes", "target/docker", "any-image"), ("machines",)),
    "patroni": Need("Patroni and PostgreSQL", ("target/patroni",)),
    "bundle": Need("a bundle of the development build", ("trial-bundle", "target/python36", "target/python314")),
    "packages": Need("the optimized wheel, sdist and bundle", ("bundle", "target/centos7")),
    "arm64": Need("the wheel for ARM64, and qemu", ("arm64-wheel",)),
}

declared: set[str] | None = None
"""The needs of the test that runs. `None` outside of a test, as in a benchmark."""


def needs(*names: str) -> pytest.MarkDecorator:
    """Returns the mark with which a test asks for the fixtures of these needs."""
    return pytest.mark.usefixtures(*(f"needs_{name}" for name in names))


def expand(names: Collection[str]) -> set[str]:
    """Returns needs together with all that they imply."""
    return {*names, *(implied for name in names for implied in expand(NEEDS[name].implies))}


def check_declared(name: str) -> None:
    """Fails a test that uses something without asking for it, even on a machine that happens to have it."""
    if declared is not None and name not in declared:
        pytest.fail(f"{os.environ.get('PYTEST_CURRENT_TEST')} lacks the fixture needs_{name}; see tests/README.md")
