"""Starts object stores for tests, on the loopback interface."""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import os
import re
import subprocess
import sys
import urllib.request
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from email.utils import formatdate
from pathlib import Path
from typing import Any

import boto3  # type: ignore[import-untyped]
import pytest
from botocore.exceptions import BotoCoreError, ClientError  # type: ignore[import-untyped]

from dcos_etcd._servers.processes import ReservedPort, spawn_process
from support.needs import check_declared
from support.paths import ROOT
from support.waiting import wait_until

BUCKET = "backups"

PROGRAMS = ROOT / "target" / "stores"
"""The servers that the need `stores` installs."""


def each_store(*, in_ci: Collection[str] = ()) -> pytest.MarkDecorator:
    """Marks a test that runs with moto, and with each real server. Those that are not `in_ci` are slow.

    moto also stands in for Google Cloud Storage, whose XML API has the same requests and answers as S3.
    """
    real = (
        pytest.param(name, marks=[pytest.mark.stores, *([] if name in in_ci else [pytest.mark.slow])])
        for name in ("minio", "azurite", "rclone", "moto_as_google_storage")
    )
    return pytest.mark.parametrize("object_store_server", ["moto", *real], indirect=True)


@dataclass(frozen=True)
class S3Server:
    """A running S3 server with the bucket `backups`."""

    endpoint: str
    access_key_id: str = "test-key"
    secret_access_key: str = "test-secret"
    url: str = f"s3://{BUCKET}"

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that select this server."""
        return {
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_ACCESS_KEY_ID": self.access_key_id,
            "AWS_SECRET_ACCESS_KEY": self.secret_access_key,
        }

    def connect(self, service: str = "s3") -> Any:
        """Returns a client of boto3, the official library for S3."""
        return boto3.client(
            service,
            region_name="us-east-1",
            endpoint_url=self.endpoint,
            aws_access_key_id=self.access_key_id,
            aws_secret_access_key=self.secret_access_key,
        )

    def upload(self, path: Path) -> str:
        """Stores a file, and returns its URL."""
        self.connect().upload_file(str(path), BUCKET, path.name)
        return f"{self.url}/{path.name}"


class GoogleServer(S3Server):
    """An S3 server that is used as Google Cloud Storage.

    Google's XML API has the same requests and answers as S3, but other signatures. moto does not check signatures.
    """

    @property
    def environment(self) -> dict[str, str]:
        return {"GOOGLE_BASE_URL": self.endpoint, "GOOGLE_BEARER_TOKEN": self.secret_access_key}


@dataclass(frozen=True)
class AzureServer:
    """A running server for Azure Blob Storage with the container `backups`."""

    endpoint: str
    account: str = "testaccount"
    key: str = base64.b64encode(b"test-secret").decode()
    url: str = f"az://{BUCKET}"

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that select this server."""
        return {
            "AZURE_STORAGE_ENDPOINT": f"{self.endpoint}/{self.account}",
            "AZURE_STORAGE_ACCOUNT_NAME": self.account,
            "AZURE_STORAGE_ACCOUNT_KEY": self.key,
        }

    def put(self, path: str, query: str = "", content: bytes = b"", **headers: str) -> None:
        """Sends a PUT request with a signature of Azure."""
        date = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2021-12-02"}
        signed = {**{f"x-ms-{name}": value for name, value in headers.items()}, **date}
        lines = ["PUT", "", "", str(len(content) or ""), "", "text/plain", *[""] * 6]
        lines += [f"{name}:{value}" for name, value in sorted(signed.items())]
        lines += [f"/{self.account}/{self.account}/{path}", *query.replace("=", ":").split("&")]
        text = "\n".join(lines).rstrip("\n").encode()
        signature = base64.b64encode(hmac.digest(base64.b64decode(self.key), text, hashlib.sha256)).decode()
        authorization = {"Authorization": f"SharedKey {self.account}:{signature}", "Content-Type": "text/plain"}
        request = urllib.request.Request(  # noqa: S310 - a server on this machine
            f"{self.endpoint}/{self.account}/{path}?{query}", content, {**signed, **authorization}, method="PUT"
        )
        urllib.request.urlopen(request).close()  # noqa: S310

    def upload(self, path: Path) -> str:
        """Stores a file, and returns its URL."""
        self.put(f"{BUCKET}/{path.name}", content=path.read_bytes(), **{"blob-type": "BlockBlob"})
        return f"{self.url}/{path.name}"


ObjectStore = S3Server | AzureServer


@contextmanager
def run_moto(directory: Path, **environment: str) -> Iterator[S3Server]:
    """Runs moto, which keeps all objects in memory and does not check signatures. Its log is in `directory`."""
    log = directory / "moto.log"
    with log.open("w") as output:
        command = [sys.executable, "-m", "moto.server", "--port", "0"]
        process = subprocess.Popen(command, stderr=output, env={**os.environ, **environment})
    try:
        [address, *_] = wait_until(lambda: re.findall(r"http://[\d.]+:\d+", log.read_text()))
        server = S3Server(address)
        server.connect().create_bucket(Bucket=BUCKET)
        yield server
    finally:
        process.terminate()
        process.wait()


@contextmanager
def run_moto_with_read_only_user(directory: Path) -> Iterator[S3Server]:
    """Runs moto, which checks signatures and rights. The access key belongs to a user who can only read."""
    policy = {
        "Version": "2012-10-17",
        "Statement": [{"Effect": "Allow", "Action": ["s3:Get*", "s3:List*"], "Resource": "*"}],
    }
    # These are the requests that create the bucket and the user.
    with run_moto(directory, INITIAL_NO_AUTH_ACTION_COUNT="4") as server:
        iam = server.connect("iam")
        iam.create_user(UserName="reader")
        iam.put_user_policy(UserName="reader", PolicyName="read", PolicyDocument=json.dumps(policy))
        key = iam.create_access_key(UserName="reader")["AccessKey"]
        yield S3Server(server.endpoint, key["AccessKeyId"], key["SecretAccessKey"])


@contextmanager
def run_moto_as_google_storage(directory: Path) -> Iterator[GoogleServer]:
    with run_moto(directory) as server:
        yield GoogleServer(server.endpoint, url=f"gs://{BUCKET}")


@contextmanager
def run_minio(directory: Path, port: ReservedPort | None = None) -> Iterator[S3Server]:
    """Runs MinIO, which checks signatures. With the same directory and `port`, a later call brings it back."""
    check_declared("stores")
    ports = [ReservedPort(), ReservedPort()]
    address, console = (f"127.0.0.1:{one.number}" for one in (port or ports[0], ports[1]))
    server = S3Server(f"http://{address}")
    user = [f"MINIO_ROOT_USER={server.access_key_id}", f"MINIO_ROOT_PASSWORD={server.secret_access_key}"]
    program = [str(PROGRAMS / "bin" / "minio"), "server", f"--address={address}", f"--console-address={console}"]
    with _serving(server, ["/usr/bin/env", *user, *program, str(directory)], directory / "minio.log", ports):
        yield server


@contextmanager
def run_rclone(directory: Path) -> Iterator[S3Server]:
    """Runs `rclone serve s3`, which answers a ranged read with the status 200."""
    port, served = ReservedPort(), directory / "served"
    served.mkdir()
    server = S3Server(f"http://127.0.0.1:{port.number}")
    flags = [f"--addr=127.0.0.1:{port.number}", f"--auth-key={server.access_key_id},{server.secret_access_key}"]
    command = [str(PROGRAMS / "bin" / "rclone"), "serve", "s3", str(served), "--config=/dev/null", *flags]
    with _serving(server, command, directory / "rclone.log", [port]):
        yield server


@contextmanager
def _serving(server: S3Server, command: list[str], log: Path, ports: list[ReservedPort]) -> Iterator[None]:
    """Runs the command of a server, and creates the bucket."""
    process = spawn_process(command, log)

    def create_bucket() -> bool:
        try:
            client = server.connect()
            return bool(client.list_buckets()["Buckets"] or client.create_bucket(Bucket=BUCKET))
        except BotoCoreError, ClientError:  # the server is starting
            return False

    try:
        wait_until(create_bucket)
        yield
    finally:
        process.kill()
        process.wait()
        for port in ports:
            port.release_port()


@contextmanager
def run_azurite(directory: Path) -> Iterator[AzureServer]:
    """Runs Azurite, Microsoft's emulator of Azure Blob Storage, which checks signatures."""
    log, accounts = directory / "azurite.log", f"AZURITE_ACCOUNTS={AzureServer.account}:{AzureServer.key}"
    program = [str(PROGRAMS / "bin" / "node"), str(PROGRAMS / "node_modules/azurite/dist/src/blob/main.js")]
    options = ["--blobPort=0", "--inMemoryPersistence", "--skipApiVersionCheck", "--disableTelemetry"]
    process = spawn_process(["/usr/bin/env", accounts, *program, *options], log)
    try:
        [address, *_] = wait_until(lambda: re.findall(r"listens on (http://[\d.]+:\d+)", log.read_text()))
        server = AzureServer(address)
        server.put(BUCKET, "restype=container")
        yield server
    finally:
        process.kill()
        process.wait()
