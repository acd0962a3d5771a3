"""Keeps the settings of two object stores apart."""

from collections.abc import Mapping

_PREFIXES = (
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


def is_store_variable(name: str) -> bool:
    """Return whether a variable can have the key or the address of a store."""
    return name.startswith(_PREFIXES) and not name.startswith(_OF_THE_MACHINE)


def replace_store(environment: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, str]:
    """Return an environment with the `settings`, and without its own variables for a store."""
    return {**{name: value for name, value in environment.items() if not is_store_variable(name)}, **settings}
