"""What survives a total loss: the bucket, its access key, the private key and our packages."""

import platform
import re
import shutil
from contextlib import contextmanager, suppress

import dcos_etcd
from support.docs.documents import group_code_blocks
from support.machines.hosts import BUNDLE, LINK, PATH
from support.machines.kubeadm.node import SLOW
from support.machines.namespaces import Machine
from support.paths import IMAGE, ROOT
from support.stores.age import KEYS
from support.stores.object_stores import BUCKET, PROGRAMS, S3Server
from support.waiting import wait_until

RUNBOOK = group_code_blocks(ROOT / "docs/guide/total-loss.md")
VALUES, SETTINGS, INSTALL, EXTRACT = RUNBOOK["Open the backups"]

STORE_IP = "10.0.0.200"
STORE = S3Server(f"http://{STORE_IP}:9000")
REPOSITORY = f"{STORE.url}/etcd/"
KEY = KEYS[0]


@contextmanager
def run_store(group):
    """Run MinIO on a machine of its own, in the network of the group."""
    login = {"MINIO_ROOT_USER": STORE.access_key_id, "MINIO_ROOT_PASSWORD": STORE.secret_access_key}
    home = group.directory / "store"
    machine = Machine("store", home, environment={"PATH": PATH, "HOME": str(home), "MINIO_UPDATE": "off", **login})

    def is_ready():
        with suppress(OSError):
            return "AccessDenied" in machine.get(f"{STORE.endpoint}/{BUCKET}")
        return False

    try:
        group.switch.connect(machine, STORE_IP)
        (home / "data" / BUCKET).mkdir(parents=True)
        machine.spawn(f"{home}/minio.log", PROGRAMS / "bin/minio", "server", home / "data")
        wait_until(is_ready)
        yield
    finally:
        machine.end()


def paste(host, text):
    """Run commands once, in root's home."""
    return host.machine.run_checked("bash", "-euc", f"cd /root\n{text}", timeout=SLOW)


def set_values(host, members=()):
    """Return the one block of commands that the reader edits."""
    peers = ",".join(f"{one.name}=https://{one.ip}:2380" for one in members)
    return fill_in(
        VALUES.text, {"export NEW_NAME": host.name, "export NEW_ADDRESS": host.ip, "export NEW_MEMBERS": peers}
    )


def follow(host, *blocks, members=()):
    """Paste blocks of the runbook as they stand, and return their output."""
    return "".join(paste(host, set_values(host, members) + block.text) for block in blocks)


def fail(host, block):
    """Paste a step that must fail, and return its output."""
    done = host.machine.run("bash", "-c", f"cd /root\n{set_values(host)}{block.text}", timeout=SLOW)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stdout + done.stderr


def fill_in(text, values):
    """Set variables that the text of an environment file already names, perhaps in a comment."""
    for name, value in values.items():
        text, count = re.subn(rf"(?m)^#?{name}=.*", f"{name}={value}", text)
        assert count == 1, name
    return text


def edit(host, path, values):
    file = host.host_path(path)
    file.write_text(fill_in(file.read_text(), values))


def bring_bundle(host):
    """Turn the bundle that each machine has into an archive, which the steps have to install."""
    shutil.copytree(ROOT / "deploy", host.host_path(f"{BUNDLE}/deploy"))
    name = BUNDLE.removeprefix("/opt/")
    paste(host, f"tar -cJf {name}.tar.xz -C /opt {name}; rm -r {BUNDLE} {LINK}")


def bring_image(host):
    shutil.copy(IMAGE, host.host_path(f"/root/dcos-etcd-{dcos_etcd.__version__}-image-{platform.machine()}.tar"))


def bring_keys(host):
    KEY.write(host.host_path("/root/backup-key.txt"))
    host.write(f"/root/{SETTINGS.file}", fill_in(SETTINGS.text, STORE.environment), 0o600)


def open_backups(host):
    bring_keys(host)
    bring_bundle(host)
    follow(host, INSTALL, EXTRACT)


def destroy(host):
    host.power_off()
    shutil.rmtree(host.directory)
