"""Checks the spelling of paths and URLs, so that a mistyped one never creates a local directory of that name."""

import os
import re

from dcos_etcd.exceptions import InvalidArgumentError

_URL = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://|(?i:s3|gs|az|file):")
# `HOST:/path`, `USER@HOST:path` and `REMOTE:bucket/name`. A digit after the colon belongs to a time or a port, as in
# `etcd-06:00.tar.gz`.
_REMOTE = re.compile(r"[^/]*:[/~]|[^/]*@[^/]*:(?![0-9])[^/:]*(/|$)|[^/:]+:[A-Za-z_.][^/]*/")
_VARIABLE = re.compile(r"\$[({]?[A-Za-z_]")


def clean_path(path: str | os.PathLike[str]) -> str:
    """Return a local path with `~` expanded, or a URL without the white space around it.

    Raises:
        InvalidArgumentError: The text is most likely not meant as the name of a local file.
    """
    text = os.fsdecode(path)
    if _URL.match(text.strip()):
        return text.strip()
    if not text.strip():
        raise InvalidArgumentError("the path is empty: check that the variable that contains it is set")
    if reason := _find_mistake(text):
        raise InvalidArgumentError(reason)
    expanded = os.path.expanduser(text)  # noqa: PTH111 - `Path` removes the slash at the end
    if re.match("~[^/]*/", expanded):
        raise InvalidArgumentError(f"{text}: this home directory is unknown; write the whole path")
    return expanded


def clean_local_path(argument_name: str, path: str | os.PathLike[str]) -> str:
    """Do the same as `clean_path` for a file that can't be in an object store."""
    text = clean_path(path)
    if _URL.match(text):
        raise InvalidArgumentError(f"{argument_name}: a URL can't be used here; give a path on this machine")
    return text


def _find_mistake(text: str) -> str | None:
    literal = "For a local file of this name, write ./ before it"
    if re.match(r"[^/]*://", text):
        # The rest of a URL can contain a secret.
        scheme = text.partition("://")[0]
        return f"the URL begins with {scheme!r}: remove quotes and other characters before s3://, gs:// or az://"
    if _REMOTE.match(text):
        return (
            f"{text} looks like a path on another machine, which is not supported: mount the directory, or use an "
            f"object store such as s3://BUCKET/NAME. {literal}"
        )
    if _VARIABLE.match(text):
        return f"{text} begins with a variable that was not replaced: write its value. {literal}"
    if text[0].isspace() or (not text.rpartition("/")[2].strip() and not text.endswith("/")):
        return f"the path {text!r} begins or ends with white space: remove it"
    return None
