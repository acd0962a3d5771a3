"""Keeps the tests away from the developer's cloud accounts, and from the metadata service of the machine."""

from __future__ import annotations

import atexit
import functools
import os
from collections.abc import Mapping

from dcos_etcd._servers.processes import ReservedPort

PREFIXES = (
    *("AWS_", "AZURE_", "AZURITE_", "AZCOPY_", "IDENTITY_", "MSI_", "KUBERNETES_SERVICE_"),
    *("GOOGLE_", "GCE_", "CLOUDSDK_", "BOTO_", "SERVICE_ACCOUNT", "STORAGE_EMULATOR_"),
)
"""The beginnings of all variables that select a store or its credentials."""


@functools.cache
def _closed_port() -> ReservedPort:
    port = ReservedPort()
    atexit.register(port.release_port)
    return port


def isolate(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns an environment in which no credentials are found, and each metadata service is a closed local port."""
    closed = f"127.0.0.1:{_closed_port().number}"
    files = ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AZURE_CONFIG_DIR", "CLOUDSDK_CONFIG", "BOTO_CONFIG")
    return {
        **{name: value for name, value in environment.items() if not name.startswith(PREFIXES)},
        **dict.fromkeys(files, os.devnull),
        **dict.fromkeys(("AWS_EC2_METADATA_SERVICE_ENDPOINT", "AZURE_MSI_ENDPOINT"), f"http://{closed}"),
        **dict.fromkeys(("GCE_METADATA_HOST", "GCE_METADATA_IP"), closed),
    }
