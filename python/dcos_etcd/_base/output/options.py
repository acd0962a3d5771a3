"""Options in messages, named as the caller gives them: `--skip-hash-check`, or `skip_hash_check=True` in Python.

The core has the switch between the two, because its messages follow it too. A flag of another program, or one that
belongs to a printed command, is plain text.
"""

from collections.abc import Generator
from contextlib import contextmanager

from dcos_etcd import _core
from dcos_etcd._base.output.commands import flag, quote

# One item for each running command. Commands on several threads can end in any order.
_commands: list[None] = []


@contextmanager
def naming_flags() -> Generator[None]:
    """During a `with` block, all messages of this process name flags."""
    _commands.append(None)
    _core.name_arguments(is_on=False)
    try:
        yield
    finally:
        _commands.pop()
        _core.name_arguments(is_on=not _commands)


def either(flags: str, python: str) -> str:
    """Return the text for the caller, if a message differs in more than the name of an option."""
    return python if _core.names_arguments() else flags


def option(name: str, value: object = None) -> str:
    """Write the argument `name` or its flag, with a value if there is one."""
    dashed = f"--{name.replace('_', '-')}"
    if value is None:
        return either(dashed, f"`{name}`")
    return either(" ".join(map(quote, flag(dashed, value))), f"{name}={value!r}")


def switch(name: str) -> str:
    """Write an option that is turned on."""
    return option(name, value=True)
