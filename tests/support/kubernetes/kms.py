"""Runs a KMS plugin, and encrypts values as an API server with this plugin does."""

from __future__ import annotations

import secrets
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand

from dcos_etcd._servers.processes import spawn_process
from support.kubernetes import kms_plugin
from support.waiting import wait_until


class Seed:
    """The seed of one start of an API server. With `is_key`, it is the key itself, as before Kubernetes 1.29."""

    def __init__(self, key_id: str = kms_plugin.KEY_IDS[0], *, is_key: bool = False) -> None:
        self.key_id, self.is_key = key_id, is_key
        self.plain = secrets.token_bytes(32)
        self.wrapped = kms_plugin.wrap(self.plain)
        self._annotations = kms_plugin.annotations(4)

    def encrypt(self, key: str, value: str | bytes) -> bytes:
        info, nonce = b"" if self.is_key else secrets.token_bytes(32), secrets.token_bytes(12)
        cipher = AESGCM(self.plain if self.is_key else HKDFExpand(SHA256(), 32, info).derive(self.plain))
        data = info + nonce + cipher.encrypt(nonce, value.encode() if isinstance(value, str) else value, key.encode())
        self._annotations.reverse()  # Go writes a map in any order
        fields = [(1, data), (2, self.key_id.encode()), (3, self.wrapped), *self._annotations]
        return b"k8s:enc:kms:v2:vault:" + kms_plugin.encode(fields) + (b"" if self.is_key else b"\x28\x01")


class Plugin:
    """The plugin of the provider `vault`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.socket = str(directory / "kms.sock")
        self._process = None

    @property
    def endpoint(self) -> str:
        return f"unix:///{self.socket.removeprefix('/')}"

    @property
    def calls(self) -> list[str]:
        """The key id of each request to decrypt."""
        path = self.directory / "calls"
        return path.read_text().split() if path.exists() else []

    def config(self, timeout: str = "30s") -> Path:
        """Writes an encryption configuration for Secrets."""
        provider = {"kms": {"apiVersion": "v2", "name": "vault", "endpoint": self.endpoint, "timeout": timeout}}
        rules = [{"resources": ["secrets"], "providers": [provider, {"identity": {}}]}]
        config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": rules}
        (path := self.directory / "encryption.yaml").write_text(yaml.safe_dump(config))
        return path

    def start(self) -> None:
        log, ready = self.directory / "log", self.directory / "ready"
        command = [sys.executable, "-I", kms_plugin.__file__, self.endpoint, str(self.directory)]
        process = self._process = spawn_process(command, log)
        wait_until(lambda: process.poll() is not None or ready.exists())
        assert process.poll() is None, log.read_text()
        ready.unlink()

    def kill(self) -> None:
        """Ends the plugin. Its socket stays."""
        if self._process:
            self._process.kill()
            self._process.wait()

    @contextmanager
    def held(self) -> Iterator[None]:
        """Delays all answers until the end of the block."""
        (hold := self.directory / "hold").touch()
        try:
            yield
        finally:
            hold.unlink()


@contextmanager
def run_plugin() -> Iterator[Plugin]:
    # The path of a socket has at most 107 bytes, which `tmp_path` can exceed.
    with tempfile.TemporaryDirectory(prefix="kms") as directory:
        plugin = Plugin(Path(directory))
        try:
            plugin.start()
            yield plugin
        finally:
            plugin.kill()
