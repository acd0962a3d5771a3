"""A machine with the settings of the clouds' tools, whose stores and services are local stand-ins."""

from __future__ import annotations

import base64
import json
import re
from urllib.parse import parse_qs

import pytest

import dcos_etcd
from support.command_line import call_main

SECRET = "s3cret"
KEY = base64.b64encode(SECRET.encode()).decode()
KEYS = {"AWS_ACCESS_KEY_ID": "env", "AWS_SECRET_ACCESS_KEY": SECRET}
ROLE = {"AccessKeyId": "role", "SecretAccessKey": SECRET, "Expiration": "2100-01-01T00:00:00Z"}
ROLE_JSON = json.dumps({**ROLE, "Token": f"{SECRET}-session"})
ROLE_XML = "".join(f"<{name}>{value}</{name}>" for name, value in ROLE.items())
TOKEN_JSON = json.dumps({"access_token": f"{SECRET}-fetched\n", "expires_in": 3600, "expires_on": "4102444800"})
CREDENTIALS, CONFIG = ".aws/credentials", ".aws/config"


def keys(name):
    return f"aws_access_key_id = {name}\naws_secret_access_key = {SECRET}#;\n"


class Machine:
    """A home directory, a store, and a service for credentials. `$STORE`, `$SERVICE` and `$HOME` stand for them.

    `${HOME}` is passed on as it is.
    """

    def __init__(self, home, store, service, monkeypatch):
        self.home, self.store, self.service, self._patch = home, store, service, monkeypatch
        self.set(HOME="$HOME", AWS_ENDPOINT_URL="$STORE", GOOGLE_BASE_URL="$STORE", AZURE_STORAGE_ENDPOINT="$STORE")
        self.set(AWS_EC2_METADATA_SERVICE_ENDPOINT="$SERVICE", AWS_ENDPOINT_URL_STS="$SERVICE")
        self.set(AZURE_MSI_ENDPOINT="$SERVICE", AZURE_AUTHORITY_HOST="$SERVICE/")
        self.set(**dict.fromkeys(("GCE_METADATA_HOST", "GCE_METADATA_IP"), service.url.removeprefix("http://")))
        for name in (
            "AWS_CONFIG_FILE",
            "AWS_SHARED_CREDENTIALS_FILE",
            "AZURE_CONFIG_DIR",
            "CLOUDSDK_CONFIG",
        ):
            monkeypatch.delenv(name)
        # Without this variable, the file in /etc is read too.
        self.set(BOTO_CONFIG="$HOME/.boto")

    def _expand(self, text):
        return (
            text.replace("$STORE", self.store.url)
            .replace("$SERVICE", self.service.url)
            .replace("$HOME", str(self.home))
        )

    def set(self, **settings):
        """Sets the names in capitals as variables, and writes the others as files."""
        for name, value in settings.items():
            if name.isupper():
                self._patch.setenv(name, self._expand(value))
            else:
                (self.home / name).parent.mkdir(parents=True, exist_ok=True)
                text = value if isinstance(value, str) else json.dumps(value)
                (self.home / name).write_text(self._expand(text), encoding="utf-8")

    def authorize(self, scheme, **settings):
        """Asks for an object, and returns the header that authorizes the request."""
        self.set(**settings)
        with pytest.raises(OSError, match="no such object"):
            dcos_etcd.status(f"{scheme}://bucket/x.db")
        return self.store.headers[-1]["Authorization"]

    def key_id(self, **settings):
        return re.search("Credential=(.*?)/", self.authorize("s3", **settings))[1]

    def error(self, scheme, **settings):
        self.set(**settings)
        failed = call_main("status", f"{scheme}://bucket/x.db")
        assert failed.returncode != 0
        assert re.fullmatch(r"dcos-etcdctl: error: .*\n", failed.stderr)
        assert SECRET not in failed.stderr
        return failed.stderr

    def form(self, number=0):
        return {name: value for name, [value] in parse_qs(self.service.requests[number][2]).items()}
