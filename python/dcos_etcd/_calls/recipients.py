"""Reads the public keys for which a backup is encrypted, from the arguments or else from variables."""

import os
import re

from dcos_etcd import _core
from dcos_etcd._base.output.options import either, option, switch
from dcos_etcd._base.paths import check_quotes, expand_path
from dcos_etcd._calls.arguments import list_identities, to_list
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models._problems import make_problem
from dcos_etcd.models.problem import Problem
lazy from dcos_etcd._calls.options import Encryption

RECIPIENTS = "DCOS_ETCD_RECIPIENTS"
RECIPIENTS_FILE = "DCOS_ETCD_RECIPIENTS_FILE"
_VARIABLES = (RECIPIENTS, RECIPIENTS_FILE)

# Public keys are separated by commas or lines. White space counts only before a key, because those of SSH contain it.
_KEY_SEPARATOR = r"[,\r\n]|\s(?=age1|ssh-)"

# Patterns for `NAME=value`. Without our prefix the value decides, because RECIPIENTS can also be meant for mail.
_TYPO = (
    r"(?i)(DCOS|ETCD)[\w-]*REC[IE]*P|DCOS_ETCD_(RECI|\w+=\W*age1)|Environment=.*DCOS_ETCD_RECI|"
    r"RECIPIENTS?(_FILES?=|=\s*$|=.*(age1|ssh-))"
)


def list_key_files(variable: str) -> list[str]:
    """Return the paths in a variable, or raise `InvalidArgumentError` if one of them does not exist."""
    paths = [expand_path(path) for path in map(str.strip, os.environ.get(variable, "").split(os.pathsep)) if path]
    try:
        for path in paths:
            check_quotes(variable, path)
            os.stat(path)  # noqa: PTH116 - the path stays text
    except OSError as error:
        # The value is not printed, because it can be a private key by mistake.
        fix = f"set it to the paths of files with keys, separated by '{os.pathsep}'"
        if variable == RECIPIENTS_FILE:
            raise _refusal(f"{variable}: {error.strerror}", fix) from None
        raise InvalidArgumentError(f"{variable}: {error.strerror}; {fix}, or unset it") from None
    return paths


def has_recipient_variable() -> bool:
    """Return whether a variable names a public key."""
    return any(os.environ.get(name, "").strip() for name in _VARIABLES)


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
    keys = [key for key in map(str.strip, re.split(_KEY_SEPARATOR, os.environ.get(RECIPIENTS, ""))) if key]
    paths = list_key_files(RECIPIENTS_FILE)
    typos = [name for name, value in os.environ.items() if name not in _VARIABLES and _is_typo(name, value)]
    if not keys and not paths:
        if typos:
            raise _refusal(f"the variable {typos[0]} is unknown", f"rename it to {RECIPIENTS} or {RECIPIENTS_FILE}")
        # An empty value is what a template leaves if its secret is missing.
        if empty := [name for name in _VARIABLES if name in os.environ]:
            raise _refusal(f"{empty[0]} is empty", "give it a value")
    message = "the variable {} is ignored; did you mean {} or {}?"
    return keys, paths, [make_problem("setting-ignored", message.format(name, *_VARIABLES)) for name in typos]


def _is_typo(name: str, value: str) -> bool:
    return re.match(_TYPO, f"{name}={value}") is not None


def _refusal(cause: str, fix: str) -> InvalidArgumentError:
    way_out = f"To store plaintext on purpose, pass {switch('no_encryption')}"
    return InvalidArgumentError(f"{cause}, so nothing would be encrypted: {fix}. {way_out}")
