"""The images that the set-ups and the agents run."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

import dcos_etcd
from support.etcd.flags import GO_VARIABLES
from support.etcd.releases import find_etcd
from support.machines.bed import STAND_INS
from support.machines.kubeadm.images import BUSYBOX_FILE, pack, with_libraries
from support.paths import IMAGE

PRODUCT = f"localhost/dcos-etcd:{dcos_etcd.__version__}"

_VARIABLES = ["PATH=/bin", *(f"{name}={value}" for name, value in GO_VARIABLES.items())]


def write_images(directory: Path) -> list[Path]:
    directory.mkdir(parents=True, exist_ok=True)
    product, plain, bitnami = (directory / f"{name}.tar" for name in ("product", "plain", "bitnami"))
    shutil.copyfile(IMAGE, product)
    pack(
        plain,
        "localhost/plain-etcd:1",
        with_libraries(find_etcd("3.6").etcd, find_etcd("3.6").etcdctl),
        {"Env": _VARIABLES},
    )
    _write_bitnami(bitnami)
    return [product, plain, bitnami]


def _write_bitnami(path: Path) -> None:
    release, scripts = find_etcd("3.5"), "opt/bitnami/scripts/etcd"
    files = with_libraries(release.etcd, release.etcdctl)
    files |= {f"bin/{name}": BUSYBOX_FILE for name in ("find", "rm", "sh", "sleep")}
    settings = {
        "User": "1001",
        "Entrypoint": [f"/{scripts}/entrypoint.sh"],
        "Cmd": [f"/{scripts}/run.sh"],
        "Env": [*_VARIABLES, "BITNAMI_APP_NAME=etcd", "ETCD_BCRYPT_COST=4"],
    }
    with tempfile.TemporaryDirectory() as scratch:
        entrypoint, volume = Path(scratch, "entrypoint.sh"), Path(scratch, "volume")
        entrypoint.write_text('#!/bin/sh\nexec "$@"\n')
        # Docker copies these folders of root into a new volume. User 1001 can write only to `data`, through group 0.
        (volume / "data").mkdir(parents=True)
        for created, mode in ((entrypoint, 0o755), (volume, 0o755), (volume / "data", 0o775)):
            created.chmod(mode)
        files |= {f"{scripts}/entrypoint.sh": entrypoint, f"{scripts}/run.sh": STAND_INS / "bitnami_run.sh"}
        pack(path, "localhost/bitnami/etcd:1", files | {"bitnami/etcd": volume}, settings)
