"""Reaches the API server through one `kubectl proxy`, so that the user's own configuration and login apply.

The proxy listens on a unix socket in a private directory, and ends with this process. A login program that kubectl
runs can read from the terminal, and what it prints is passed on.
"""

import json
import os
import re
import shutil
import signal
import socket
import sys
import tempfile
import threading
from collections import defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from dcos_etcd import _core
from dcos_etcd._base import clock
from dcos_etcd._base.output.formats import escape_line
from dcos_etcd._base.output.options import option
from dcos_etcd._base.unix_http import UnixConnection
from dcos_etcd._calls.waiting import CancelledError, pause
from dcos_etcd._servers.processes import spawn_process
from dcos_etcd.exceptions import KubectlError
lazy from dcos_etcd.kubernetes._resources import Object

# The API server ends a request after a minute.
_REQUEST_TIMEOUT = 70
_START_TIMEOUT = 60
_POLL_INTERVAL = 0.02
_MAX_THROTTLED = 30
_PAGE_OBJECTS = 250
# Above so many requests for single objects or namespaces, one wider list is read.
_MAX_REQUESTS = 8
_MAX_SOCKET_FOLDER = 60
_MAX_MESSAGE = 600
_PASSING_STATUSES = (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)
# These have the same status as a missing right.
_SILENT_WEBHOOK = re.compile(r'failed calling webhook "([^"]+)"')
_PASSING_TEXTS = re.compile(r"being terminated|is terminating|serviceaccount .* not found|status unknown for quota")
_OWN_LINES = re.compile(r"^(Starting to serve on |[IWEF]\d{4} \d\d:|\d{4}/\d\d/\d\d \d\d:).*\n?", re.MULTILINE)


class Ref(NamedTuple):
    """The address of an object. Without a name, it is that of a list."""

    api_version: str
    plural: str
    namespace: str | None
    name: str | None

    @property
    def path(self) -> str:
        start = ("apis" if "/" in self.api_version else "api", *self.api_version.split("/"))
        place = ("namespaces", self.namespace) if self.namespace else ()
        return "".join(f"/{quote(part, safe=':')}" for part in (*start, *place, self.plural, self.name) if part)


class RefusedError(Exception):
    """The API server has answered with an error. It `is_passing` if the same request may succeed soon."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(escape_line(message[:_MAX_MESSAGE]))
        self.status = status
        # The API server names these causes only in its text.
        self.silent_webhook = next(iter(_SILENT_WEBHOOK.findall(message)), None)
        self.lacks_right = status == HTTPStatus.FORBIDDEN and " cannot " in message
        self.is_allocated = "already allocated" in message
        is_temporary = status in _PASSING_STATUSES or status >= HTTPStatus.INTERNAL_SERVER_ERROR
        self.is_passing = is_temporary or bool(_PASSING_TEXTS.search(message))


def _connect(path: str) -> UnixConnection:
    # A person can take long for a login, and can cancel.
    return UnixConnection(path=path, timeout=None if _has_terminal() else _REQUEST_TIMEOUT)


class Api:
    """A client that several threads can use. `check` is called before each request, and can end the work."""

    def __init__(self, path: str, log: Path, check: Callable[[], None], stack: ExitStack) -> None:
        self._path, self._log, self._check, self._stack = path, log, check, stack
        self._local = threading.local()

    def send(self, method: str, ref: Ref, body: Object | None = None, *, part: str = "", **query: object) -> Object:
        """Return the answer to a request for an object, or for its subresource `part`. A patch is a merge patch.

        Raises:
            RefusedError: The API server has refused it.
            KubectlError: The API server can't be reached.
        """
        if method in ("POST", "PUT", "PATCH"):
            query["fieldManager"] = _core.MANAGER  # until the old managers are put back
        url, tries = f"{ref.path}{part and '/'}{part}?{urlencode(query)}", 1
        status, text = self._exchange(method, url, body)
        while status == HTTPStatus.TOO_MANY_REQUESTS and (tries := tries + 1) <= _MAX_THROTTLED:
            pause(1)
            status, text = self._exchange(method, url, body)
        answer: Any = None
        with suppress(ValueError, RecursionError):
            answer = json.loads(text)
        if isinstance(answer, dict) and status < HTTPStatus.MULTIPLE_CHOICES:
            return answer
        if isinstance(answer, dict) and answer.get("kind") == "Status" and status != HTTPStatus.UNAUTHORIZED:
            raise RefusedError(status, str(answer.get("message")))
        if status == HTTPStatus.NOT_FOUND:
            raise RefusedError(status, f"the API server does not serve {ref.plural} in {ref.api_version}")
        cause = answer.get("message") if isinstance(answer, dict) else text.strip() or _read_log(self._log)
        raise self._unreachable(str(cause or f"status {status}"))

    def _exchange(self, method: str, url: str, body: Object | None) -> tuple[int, str]:
        self._check()
        if not hasattr(self._local, "connection"):
            self._local.connection = _connect(self._path)
            self._stack.callback(self._local.connection.close)
        content = "application/merge-patch+json" if method == "PATCH" else "application/json"
        data = None if body is None else json.dumps(body).encode()
        try:
            self._local.connection.request(method, url, data, {"Content-Type": content, "Accept": "application/json"})
            response = self._local.connection.getresponse()
            return response.status, response.read().decode(errors="replace")
        except (OSError, HTTPException) as error:
            self._local.connection.close()
            self._check()
            raise self._unreachable(str(error)) from None

    @staticmethod
    def _unreachable(cause: str) -> KubectlError:
        return KubectlError(
            f"kubectl can't use the API server: {escape_line(cause[:_MAX_MESSAGE])}; check that 'kubectl get "
            f"namespaces' works, or pass {option('kubeconfig')} or {option('context')}"
        )

    def get(self, ref: Ref) -> Object | None:
        """Return an object, or `None` if it or its kind does not exist."""
        try:
            return self.send("GET", ref)
        except RefusedError as error:
            if error.status == HTTPStatus.NOT_FOUND:
                return None
            raise

    def read(self, refs: Iterable[Ref]) -> Iterator[tuple[Ref, Object | RefusedError | None]]:
        """Yield each object, `None` if it does not exist, or the refusal to read it. Memory holds one page."""
        resources: defaultdict[Ref, defaultdict[Ref, set[Ref]]] = defaultdict(lambda: defaultdict(set))
        for ref in refs:
            resources[ref._replace(namespace=None, name=None)][ref._replace(name=None)].add(ref)
        for resource, folders in resources.items():
            unread = set().union(*folders.values())
            if len(folders) > _MAX_REQUESTS:
                yield from self._list(resource, unread)
            for folder, inside in folders.items():
                if len(rest := inside & unread) > _MAX_REQUESTS:
                    yield from self._list(folder, rest)
                yield from ((ref, self._try_get(ref)) for ref in sorted(rest, key=str))

    def _try_get(self, ref: Ref) -> Object | RefusedError | None:
        try:
            return self.get(ref)
        except RefusedError as error:
            return error

    def list(self, folder: Ref) -> Iterator[Object]:
        """Yield all objects of a list. Memory holds one page."""
        token = ""
        while True:
            query: dict[str, Any] = {"limit": _PAGE_OBJECTS, "continue": token}
            page = self.send("GET", folder, None, **query)
            kind = {"apiVersion": page["apiVersion"], "kind": page["kind"].removesuffix("List")}
            yield from (kind | item for item in page.get("items") or ())
            if not (token := page["metadata"].get("continue")):
                return

    def _list(self, folder: Ref, unread: set[Ref]) -> Iterator[tuple[Ref, Object | None]]:
        """Yield the objects of `unread`, and remove them from it. If the list is refused, some stay."""
        try:
            for item in self.list(folder):
                ref = folder._replace(namespace=item["metadata"].get("namespace"), name=item["metadata"]["name"])
                if ref in unread:
                    unread.remove(ref)
                    yield ref, item
        except RefusedError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                return
        while unread:
            yield unread.pop(), None


class Kubectl(NamedTuple):
    """The flags that choose a cluster. `None` leaves the choice to kubectl."""

    kubeconfig: str | None
    context: str | None

    @property
    def flags(self) -> list[str]:
        return [f"--{name}={value}" for name, value in self._asdict().items() if value is not None]

    @contextmanager
    def connect(self, check: Callable[[], None]) -> Generator[Api]:
        """Run the proxy during a `with` block."""
        program = shutil.which("kubectl")
        if program is None:
            raise KubectlError(
                "this span has Kubernetes objects, which go through the API server, but kubectl is not in PATH; "
                "install it, or run this where it works"
            )
        parent = None if len(os.fsencode(tempfile.gettempdir())) <= _MAX_SOCKET_FOLDER else "/tmp"  # noqa: S108
        with ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dcos-etcd-kubectl-", dir=parent)))
            path, log = str(folder / "socket"), folder / "log"
            # By default, the proxy refuses some paths that contain `exec`, and drops the path of the server's URL.
            command = [program, "proxy", *self.flags, f"--unix-socket={path}", "--reject-paths=^$"]
            for more in (["--append-server-path"], []):
                log.write_bytes(b"")
                if _start([*command, *more], path, log, check, stack):
                    break
                if not more or f"unknown flag: {more[0]}" not in log.read_text(errors="replace"):
                    raise KubectlError(f"'kubectl proxy' does not start: {escape_line(_read_log(log))}")
            yield Api(path, log, check, stack)


def _start(command: list[str], path: str, log: Path, check: Callable[[], None], stack: ExitStack) -> bool:
    """Start the proxy until `stack` ends. Return whether it listens."""
    process, is_listening = spawn_process(command, log, has_stdin=_has_terminal()), threading.Event()

    def stop() -> None:
        if process.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # kubectl can be a script, or run a login program
            process.wait()

    def watch() -> None:
        """A cancellation must not wait for a request, which a webhook can hold for long."""
        with suppress(CancelledError), log.open(errors="replace") as output:
            while not has_ended.wait(_POLL_INTERVAL):
                check()
                if is_listening.is_set() and (text := _OWN_LINES.sub("", output.read())):
                    with suppress(OSError, ValueError):
                        print(text, end="", file=sys.stderr, flush=True)  # noqa: T201
        stop()

    has_ended, watcher = threading.Event(), threading.Thread(target=watch, daemon=True)
    watcher.start()
    stack.callback(watcher.join)
    stack.callback(has_ended.set)
    deadline = clock.monotonic() + _START_TIMEOUT
    while process.poll() is None and clock.monotonic() < deadline:
        with socket.socket(socket.AF_UNIX) as probe:
            if probe.connect_ex(path) == 0:
                is_listening.set()
                return True
        pause(_POLL_INTERVAL)
    check()
    return False


def _has_terminal() -> bool:
    return os.isatty(0)


def _read_log(log: Path) -> str:
    lines = [line for line in log.read_text(errors="replace").splitlines() if line.strip()]
    return lines[-1][:_MAX_MESSAGE] if lines else "it has printed no reason"
