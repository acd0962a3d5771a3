"""Gives each call of the agent one signature, against which mypy checks the coordinator and the agent.

A call is declared as a function without a body, decorated with `Call`. Its name and the names of its keyword arguments
are those on the wire. A positional argument is sent as the raw bytes after the message. After any change of a call or
of its types, raise `PROTOCOL`.

`build_model` converts JSON to the declared types. So these must be imported at run time, several models must be a
tuple and no list, and the only union with a model is `Model | None`.
"""

from collections.abc import Callable
from functools import cached_property
from typing import Any, cast, get_type_hints

from dcos_etcd import _core
from dcos_etcd._calls.rewrite import Rewrite
from dcos_etcd.exceptions import RecoveryError
from dcos_etcd.models._convert import build_model
lazy from dcos_etcd._cluster.fleet.wire import Message

type Handler = Callable[[Message, bytes], object]


class Signature[**P, R]:
    """The name, the arguments and the result of a request to an agent."""

    def __init__(self, stub: Callable[P, R]) -> None:
        self.name = stub.__name__
        self._stub = stub

    @cached_property
    def types(self) -> dict[str, Any]:
        """The types of the arguments, and of the result as `return`."""
        return get_type_hints(self._stub)

    def write_arguments(self, /, *args: P.args, **kwargs: P.kwargs) -> tuple[Message, bytes]:
        """Return the keys of the message, and the bytes after it."""
        message = {name: value.to_json() if isinstance(value, Rewrite) else value for name, value in kwargs.items()}
        return message, cast("bytes", args[0]) if args else b""

    def read_result(self, result: object, payload: bytes = b"") -> R:
        kind = self.types["return"]
        try:
            return cast("R", payload if kind is bytes else _from_json(kind, result))
        except TypeError, ValueError, AttributeError:
            raise RecoveryError(
                f"its answer to {self.name} can't be read; install this build of version {_core.__version__} there"
            ) from None

    def bind(self, method: Callable[P, R]) -> tuple[str, Handler]:
        """Return the name, and a function that answers a message with `method`. Unknown arguments stay JSON."""
        unchecked: Callable[..., R] = method

        def answer(message: Message, payload: bytes) -> R:
            arguments = {name: _from_json(self.types.get(name, object), value) for name, value in message.items()}
            return unchecked(payload, **arguments) if payload else unchecked(**arguments)

        return self.name, answer


class Call[**P, R](Signature[P, R]):
    """A request that `Host.call` sends, and that a method of `Agent` answers."""


def _from_json(kind: type[object], value: Any) -> object:  # noqa: ANN401 - any JSON value
    return Rewrite.from_json(value) if kind is Rewrite else build_model(kind, value)
