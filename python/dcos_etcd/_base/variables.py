"""The names of the environment variables: our own, their likely misspellings, and those of object stores."""

import re
from collections.abc import Mapping
from typing import NamedTuple

from dcos_etcd._base.errors import InvalidArgumentError

PREFIX = "DCOS_ETCD_"
REPOSITORY = f"{PREFIX}REPOSITORY"
IDENTITY = f"{PREFIX}IDENTITY"
INCLUDE = f"{PREFIX}INCLUDE"
RECIPIENTS = f"{PREFIX}RECIPIENTS"
RECIPIENTS_FILE = f"{PREFIX}RECIPIENTS_FILE"
OWN_VARIABLES = (REPOSITORY, INCLUDE, IDENTITY, RECIPIENTS, RECIPIENTS_FILE)

# Patterns for `NAME=value`. Without our prefix the value decides, because RECIPIENTS can also be meant for mail.
_LIKE_RECIPIENTS = (
    r"(?i)(DCOS|ETCD)[\w-]*REC[IE]*P|DCOS_ETCD_(RECI|\w+=\W*age1)|Environment=.*DCOS_ETCD_RECI|"
    r"RECIPIENTS?(_FILES?=|=\s*$|=.*(age1|ssh-))"
)

_STORE_PREFIXES = (
    "AWS_",
    "AZCOPY_",
    "AZURE_",
    "AZURITE_",
    "BOTO_",
    "CLOUDSDK_",
    "GOOGLE_",
    "SERVICE_ACCOUNT",
    "STORAGE_EMULATOR_",
)
_OF_THE_MACHINE = ("AWS_CA_BUNDLE", "AWS_EC2_METADATA_", "AZURE_MSI_ENDPOINT")


class Fault(NamedTuple):
    """A line of a file that would lose or falsify a setting. `variable` is the one that it is meant to set."""

    variable: str
    message: str
    hint: str


def find_meant(name: str, value: str) -> str | None:
    """Return the variable of ours that a name is, or is most likely meant to be."""
    if name in OWN_VARIABLES:
        return name
    if re.match(_LIKE_RECIPIENTS, f"{name}={value}"):
        return RECIPIENTS
    return next((known for known in (REPOSITORY, INCLUDE, IDENTITY) if name.startswith(known[: len(PREFIX) + 4])), None)


def refuse(message: str, hint: str | None = None) -> InvalidArgumentError:
    """Return the error about a setting."""
    return InvalidArgumentError(message, _hint=hint, _shell_hint=hint)


def is_store_variable(name: str) -> bool:
    """Return whether a variable can have the key or the address of a store."""
    return name.startswith(_STORE_PREFIXES) and not name.startswith(_OF_THE_MACHINE)


def replace_store(environment: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, str]:
    """Return an environment with the `settings`, and without its own variables for a store."""
    return {**{name: value for name, value in environment.items() if not is_store_variable(name)}, **settings}
