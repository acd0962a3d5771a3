"""Reads the public keys for which a backup is encrypted, from the arguments or else from variables."""

import re

from dcos_etcd import _core
from dcos_etcd._base.output.options import either, option, switch
from dcos_etcd._base.settings import SETTINGS
from dcos_etcd._base.variables import RECIPIENTS, RECIPIENTS_FILE, find_meant
from dcos_etcd._calls.arguments import list_identities, to_list
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models._problems import make_problem
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._calls.options import Encryption

_VARIABLES = (RECIPIENTS, RECIPIENTS_FILE)

# Public keys are separated by commas or lines. White space counts only before a key, because those of SSH contain it.
_KEY_SEPARATOR = r"[,\r\n]|\s(?=age1|ssh-)"


def has_recipient_variable() -> bool:
    """Return whether a variable names a public key."""
    return any(SETTINGS.get().environment.get(name, "").strip() for name in _VARIABLES)


def read_recipients(options: Encryption, *, uses_variables: bool = True) -> tuple[list[str], list[Problem]]:
    """Return the public keys, and warnings about keys that were skipped. The variables count if no key is given.

    Raises:
        InvalidArgumentError: A setting asks for encryption, but gives no key.
    """
    recipients, files = options["recipients"], options["recipients_file"]
    keys, paths = to_list(recipients), list_identities(files)
    warnings: list[Problem] = []
    name = either("--recipient", "`recipients`")
    if options["no_encryption"]:
        if keys or paths:
            given = name if keys else option("recipients_file")
            raise InvalidArgumentError(f"{switch('no_encryption')} can't be combined with {given}; leave out one")
        return [], []
    if not paths and not any(map(str.strip, keys)):
        # The default is an empty tuple. An empty list is what is left of a missing secret.
        if recipients != ():
            raise _refusal(f"{name} is empty", "pass a public key")
        if files is not None:
            raise _refusal(f"{option('recipients_file')} is empty", "pass a file with public keys")
        if uses_variables:
            keys, paths, warnings = _read_variables()
    for found, skipped in map(_core.read_recipients, paths):
        keys += found
        warnings += (make_problem("recipient-skipped", message) for message in skipped)
    return keys, warnings


def _read_variables() -> tuple[list[str], list[str], list[Problem]]:
    """Return the keys, the files with keys, and warnings."""
    settings = SETTINGS.get()
    environment = settings.environment
    keys = [key for key in map(str.strip, re.split(_KEY_SEPARATOR, environment.get(RECIPIENTS, ""))) if key]
    paths = settings.list_key_files(RECIPIENTS_FILE, way_out=f". {_way_out()}")
    typos = [name for name, value in environment.items() if name != RECIPIENTS == find_meant(name, value)]
    if not keys and not paths:
        if fault := next((one for one in settings.faults if one.variable in _VARIABLES), None):
            raise _refusal(fault.message, fault.hint)
        if typos:
            raise _refusal(f"the variable {typos[0]} is unknown", f"rename it to {RECIPIENTS} or {RECIPIENTS_FILE}")
        # An empty value is what a template leaves if its secret is missing.
        if empty := [name for name in _VARIABLES if name in environment]:
            raise _refusal(f"{empty[0]} is empty", "give it a value")
    message = "the variable {} is ignored; did you mean {} or {}?"
    return keys, paths, [make_problem("setting-ignored", message.format(name, *_VARIABLES)) for name in typos]


def _way_out() -> str:
    return f"To store plaintext on purpose, pass {switch('no_encryption')}"


def _refusal(cause: str, fix: str) -> InvalidArgumentError:
    return InvalidArgumentError(f"{cause}, so nothing would be encrypted: {fix}. {_way_out()}")
