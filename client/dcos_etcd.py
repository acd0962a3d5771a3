"""`dcos_etcd` for Python 3.6 to 3.14. Each call runs in the Python of the bundle, which is a child process.

This file is both ends of the pipe: the child runs it as a program. Plain values and exceptions are copied. Any other
object stays in its process, and the other end gets a proxy.
"""

import atexit
import builtins
import collections
import collections.abc
import importlib.util
import io
import itertools
import logging
import os
import pickle
import signal
import subprocess
import sys
import threading
import time
import warnings
import weakref
from contextlib import suppress
from datetime import date, datetime, timedelta, timezone
from multiprocessing.connection import Connection
from pathlib import Path, PosixPath, PurePath
from types import FunctionType, ModuleType, TracebackType
from typing import Any, Callable, Dict, Iterator, List, Optional, Set, Tuple

__tracebackhide__ = True  # pytest leaves this file out of a traceback

IS_CHILD = __name__ == "__main__"
PACKAGE = "dcos_etcd"
FILE = Path(os.path.realpath(__file__))
PYTHON = FILE.parent.parent / "python/bin/python3"
NEEDS_PACKAGE = "needs Python 3.15 or later with the wheel of dcos-etcd; the client module of the bundle lacks it"
UNAVAILABLE = ("aio", "pytest_plugin")
LIBRARY_PATHS = (b"LD_LIBRARY_PATH", b"PYTHONPATH")
PLAIN: Set[type] = {type(None), type(NotImplemented), bool, int, float, str, bytes, bytearray, tuple, list, dict, set}
PLAIN |= {frozenset, range, slice, date, timedelta, timezone}
SPECIAL: Any = (
    "bool",
    "call",
    "contains",
    "enter",
    "eq",
    "exit",
    "fspath",
    "getitem",
    "hash",
    "iter",
    "len",
    "repr",
    "str",
)
SPECIAL += ("and", "ge", "gt", "le", "lt", "or", "rand", "ror", "rsub", "sub", "xor")
BATCH_ITEMS, BATCH_SECONDS = 2000, 0.01
"""The limits of what an iterator reads ahead. The time ends a batch of large items."""
MAIN = 0
"""The number of the request that the main thread of the child always waits for."""

CLASSES: Dict[Any, type] = {}
DESCRIPTIONS: Dict[type, Any] = {}
CHANNELS: Dict[Any, "Channel"] = {}
"""The channels by the result of `identify`."""
LOCKS: Dict[int, Any] = {}
NUMBERS = itertools.count(MAIN + 1)
THREAD = threading.local()


# Requests and answers between the two ends


class Queue:
    """A queue for one reader. Unlike that of the library, it is safe in `__del__` and after a `KeyboardInterrupt`."""

    def __init__(self) -> None:
        self.items: Any = collections.deque()
        self._lock = threading.Lock()

    def put(self, item: Any) -> None:
        self.items.append(item)
        with suppress(RuntimeError):
            self._lock.release()

    def peek(self) -> Any:
        while not self.items:
            self._lock.acquire(timeout=1)
        return self.items[0]

    def get(self) -> Any:
        self.peek()
        return self.items.popleft()


class Channel:
    """One end of the pipe. A request from a callback runs on the thread that waits for this callback."""

    def __init__(self, reader: int, writer: int, child: "Optional[subprocess.Popen[bytes]]" = None) -> None:
        self.child, self.is_open, self.pid = child, True, os.getpid()
        self.objects: Dict[int, object] = {}
        self.proxies: Any = weakref.WeakValueDictionary()
        self.running: Dict[int, threading.Thread] = {}
        self.stops: Dict[int, BaseException] = {}
        self.inboxes, self.outbox, self.dropped = {MAIN: Queue()}, Queue(), Queue()
        for work, args in ((self._read, [reader]), (self._write, [writer]), (self._free, [])):
            threading.Thread(target=work, args=args, daemon=True).start()

    def send(self, kind: str, to: Optional[int], body: object, number: int = 0) -> None:
        """Send a message about the request `to`. `number` is that of a new request."""
        file = io.BytesIO()
        try:
            Packer(file, self, pack_error).dump(body)
        except Exception:
            # An exception that can't be copied must still arrive, or the other end would not close its `with` block.
            file = io.BytesIO()
            Packer(file, self, pack_stand_in).dump(body)
        self.outbox.put((kind, to, number, file.getvalue()))

    def is_usable(self) -> bool:
        return self.is_open and self.pid == os.getpid()

    def is_needed(self) -> bool:
        """Return whether a call is running, or the caller has an object that no other child can make."""
        return len(self.inboxes) > 1 or any(not proxy._handle.recipe for proxy in list(self.proxies.values()))

    def _write(self, descriptor: int) -> None:
        with suppress(OSError), Connection(descriptor, readable=False) as pipe:
            for message in iter(self.outbox.get, None):
                pipe.send_bytes(pickle.dumps(message, 4))
            pipe.send_bytes(b"")  # a fork may keep the pipe open

    def _free(self) -> None:
        for number in iter(self.dropped.get, None):
            del self.objects[number]  # a finalizer may make requests, so it can't run on the thread that reads

    def _read(self, descriptor: int) -> None:
        try:
            with suppress(EOFError, OSError), Connection(descriptor, writable=False) as pipe:
                for data in iter(pipe.recv_bytes, b""):
                    self._route(*pickle.loads(data))  # noqa: S301 - from the other end
        finally:
            self.close()

    def _route(self, kind: str, to: int, number: int, data: bytes) -> None:
        try:
            body: Any = data and Unpacker(io.BytesIO(data), self).load()
        except Exception as error:
            if kind == "ask":
                return self.send("raise", number, error)
            kind, body = "raise", error
        inbox = self.inboxes.get(to)
        if kind == "drop":
            self.dropped.put(to)
        elif kind == "stop":
            self._stop(to, body)
        elif inbox:
            inbox.put((kind, number, *body) if kind == "ask" else (kind, body))
        elif kind == "ask":
            threading.Thread(target=self.serve, args=(number, *body), daemon=not IS_CHILD).start()
        return None

    def _stop(self, number: int, error: BaseException) -> None:
        self.stops[number], thread = error, self.running.get(number, threading.main_thread())
        if thread is threading.main_thread():
            signal.pthread_kill(thread.ident or 0, signal.SIGUSR1)
        else:
            ctypes = importlib.import_module("ctypes")
            ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident), ctypes.py_object(type(error)))

    def raise_stop(self, *_: object) -> None:
        """Raise the exception that has interrupted the caller of this thread's work."""
        for number, thread in self.running.copy().items():
            if number in self.stops and thread is threading.current_thread():
                raise self.stops.pop(number)

    def close(self) -> None:
        """End all requests. The child interrupts its work, which then removes its temporary files."""
        self.is_open = False
        self.outbox.put(None)
        self.dropped.put(None)
        status = f" with the status {self.child.wait()}" if self.child else ""
        for inbox in list(self.inboxes.values()):
            inbox.put(("raise", ChildProcessError(f"the process of dcos_etcd has ended{status}; call again")))
        for number in set(self.running.copy()) - set(self.stops) if IS_CHILD else ():
            self._stop(number, KeyboardInterrupt())

    def ask(self, *request: Any) -> Any:
        """Let the other end call a method. An interrupt is passed on; a second one ends the wait."""
        is_main = threading.current_thread() is threading.main_thread() and not IS_CHILD
        number, inbox, within = next(NUMBERS), Queue(), getattr(THREAD, "within", MAIN if is_main else None)
        interrupt = raised = None
        try:
            self.inboxes[number], THREAD.within = inbox, None
            if not self.is_open:
                raise ChildProcessError("the process of dcos_etcd has ended; call again")
            self.send("ask", within, (None if IS_CHILD else read_context(), *request), number)
            while not inbox.items or inbox.items[0][0] == "ask":
                try:
                    if inbox.peek()[0] == "ask":
                        raised = self.serve(*inbox.get()[1:]) or raised
                except BaseException as error:  # noqa: PERF203
                    if IS_CHILD or interrupt:
                        raise
                    interrupt = raised = error
                    self.send("stop", number, error)
        finally:
            THREAD.within = within
            self.inboxes.pop(number, None)
        kind, value = inbox.get()
        if kind == "return" and not interrupt:
            return value
        # The caller gets its own exception back, and not a copy.
        if raised and (kind == "return" or is_copy(value, raised)):
            vars(raised).update(
                {"__notes__": value.__notes__} if kind == "raise" and "__notes__" in vars(value) else {}
            )
            raise raised
        raise value

    def serve(self, number: int, context: Any, target: object, name: str, args: Any, kwargs: Any) -> Any:
        """Answer a request. Return the exception that it has raised."""
        outer, is_done = getattr(THREAD, "within", None), False
        try:
            try:
                THREAD.within, self.running[number] = number, threading.current_thread()
                self.raise_stop()
                if context:
                    follow_context(*context)
                result = (globals()[name] if target is None else getattr(target, name))(*args, **kwargs)
            finally:
                self.running.pop(number, None)
                THREAD.within = outer
            is_done = True
            self.send("return", number, result)
        except BaseException as error:
            self.send("raise", number, error)
            if is_done and not isinstance(error, Exception):
                raise  # the answer may be out already, and then the other end misses this interrupt
            return error
        return None


# Objects that stay at the other end


class Handle:
    """The number of an object at the other end, with what an iterator has read ahead, or the call that made it."""

    def __init__(self, channel: Channel, number: int) -> None:
        self.channel, self.number = channel, number
        self.items: List[Any] = []
        self.end: Optional[Exception] = None
        self.recipe: Any = None

    def __del__(self) -> None:
        # Python ignores a Ctrl-C that comes during this method, so it must not wait for the thread that it would wake.
        self.channel.outbox.items.append(("drop", self.number, 0, b""))


class Mirror(type):
    """The class of proxies, with the name and the bases of a class at the other end."""

    def __init__(cls, *_: Any) -> None:
        raise TypeError(f"a subclass of a class of dcos_etcd {NEEDS_PACKAGE}")

    def __call__(cls, *args: Any, **kwargs: Any) -> Any:
        made = ask(None, "call", cls, args, kwargs)
        if made._handle and (vars(cls).get("__hash__") or isinstance(made, os.PathLike)):
            made._handle.recipe = (cls, args, kwargs)  # another child can make an equal one
        return made

    def __dir__(cls) -> Any:
        return ask(builtins, "dir", cls)

    def __getattr__(cls, name: str) -> Any:
        return type.__getattribute__(cls, name) if name.startswith("_") else ask(builtins, "getattr", cls, name)


class Proxy:
    """An object at the other end. A named tuple has no handle, because it is copied."""

    _handle: Any = None

    def __getattr__(self, name: str) -> Any:
        return object.__getattribute__(self, name) if name.startswith("__") else ask(builtins, "getattr", self, name)

    def __setattr__(self, name: str, value: object) -> None:
        ask(builtins, "setattr", self, name, value)

    def __dir__(self) -> Any:
        return ask(builtins, "dir", self)

    def __delattr__(self, name: str) -> None:
        ask(builtins, "delattr", self, name)

    def __reduce_ex__(self, _: object) -> Any:
        return _unpickle, (ask(pickle, "dumps", self),)


def _unpickle(data: bytes) -> Any:
    return ask(pickle, "loads", data)


def forward(name: str) -> Any:
    return lambda *args, **kwargs: find_channel(args[0]).ask(args[0], name, args[1:], kwargs)


def read_next(proxy: Proxy) -> Any:
    handle = proxy._handle
    if not handle.items and not handle.end:
        handle.items, handle.end = ask(None, "take", proxy)
    if handle.items:
        return handle.items.pop()
    end, handle.end = handle.end, None
    raise end


# Classes, errors and values that are sent


def describe(cls: type) -> Any:
    """Return what the other end needs for its own version of a class."""
    if cls not in DESCRIPTIONS:
        is_ours = IS_CHILD and cls.__module__.partition(".")[0] == PACKAGE
        key = (cls.__module__, cls.__name__, None if is_ours else (os.getpid(), id(cls)))
        getattr(cls, "__dataclass_fields__", None)  # a model gets its methods only at its first use
        methods = [name for name in (*SPECIAL, "next") if vars(cls).get(f"__{name}__")]
        bases = [base for base in cls.__bases__ if issubclass(base, BaseException) == issubclass(cls, BaseException)]
        details = (cls.__bases__ and bases, methods, vars(cls).get("_fields"), str(cls.__doc__))
        CLASSES[key], DESCRIPTIONS[cls] = cls, ("class", key, details)
    return DESCRIPTIONS[cls]


def build_class(key: Any, bases: List[type], methods: List[str], fields: Any, doc: str) -> type:
    module, name, owner = key
    if IS_CHILD and owner is None:
        return getattr(importlib.import_module(module), name)  # type: ignore[no-any-return]
    known = vars(sys.modules[module]).get(name) if module in sys.modules else None
    space: Dict[str, Any] = {"__module__": module, "__doc__": doc}
    # A class such as `HTTPError` fails without the state that its `__init__` sets, so the child gets a stand-in.
    if isinstance(known, type) and issubclass(known, BaseException) and (module == "builtins" or not IS_CHILD):
        return known
    if known is object:
        return Proxy
    if any(issubclass(base, BaseException) for base in bases):
        space["__str__"] = lambda error: vars(error).get("_text", BaseException.__str__(error))
        return type(name, tuple(bases), space)
    space.update({f"__{one}__": forward(f"__{one}__") for one in methods})
    space.update({"__next__": read_next, "__iter__": lambda proxy: proxy} if "next" in methods else {})
    bases = [collections.namedtuple(name, fields, rename=True)] if fields else bases  # noqa: PYI024
    mirror: type = type.__new__(Mirror, name, (*(base for base in bases if base is not Proxy), Proxy), space)
    if module == "collections.abc":
        getattr(collections.abc, name).register(mirror)
    return mirror


def pack_error(error: BaseException) -> Dict[str, Any]:
    names = [name for name in dir(error) if not name.startswith("_") or name in ("__cause__", "__notes__")]
    state = {name: getattr(error, name) for name in names if not callable(getattr(error, name, repr))}
    state["_origin"] = find_origin(error)
    is_extra = isinstance(error, ImportError) and type(error).__module__.startswith(PACKAGE)
    return {**state, "_text": f"{str(error).partition(':')[0]}, which {NEEDS_PACKAGE}" if is_extra else str(error)}


def pack_stand_in(error: BaseException) -> Dict[str, Any]:
    text = type(error).__name__
    with suppress(Exception):
        text = str(error)
    return {"args": (text,), "_text": text, "_origin": find_origin(error)}


def find_origin(error: BaseException) -> Any:
    """Return what an exception has in common with its copies."""
    return vars(error).get("_origin", (os.getpid(), id(error)))


def is_copy(error: BaseException, original: BaseException) -> bool:
    return find_origin(error) == find_origin(original) or (type(error), error.args) == (type(original), original.args)


def build_error(cls: Any, state: Dict[str, Any]) -> Any:
    built_in = next(base for base in cls.__mro__ if base.__module__ == "builtins")
    try:
        error = cls.__new__(cls)
    except TypeError:  # the class has a `__new__` with arguments
        error = built_in.__new__(cls)
    for name, value in state.items():
        with suppress(Exception):
            # An `OSError` would print a `None` that was set.
            if value is not None or getattr(error, name, error) is not None:
                setattr(error, name, value)
                vars(error)[name] = value  # only these are pickled
    return error


class UrlPath(PosixPath):
    """Path of a file in an object store, like the class of the package. Its text keeps both slashes of the URL."""

    def __str__(self) -> str:
        return super().__str__().replace(":/", "://", 1)

    __fspath__ = __str__


class Packer(pickle.Pickler):
    def __init__(self, file: io.BytesIO, channel: Channel, pack: Callable[[BaseException], object]) -> None:
        super().__init__(file, 4)
        self._channel, self._pack_error = channel, pack

    def persistent_id(self, value: Any) -> Any:  # noqa: PLR0911 - a table
        cls = type(value)
        if cls in PLAIN:
            return None
        if isinstance(value, tuple):
            return "tuple", cls, tuple(value)
        if isinstance(value, type):
            return None if value in PLAIN or value is datetime else describe(value)
        if isinstance(value, Proxy):
            return self._pack_proxy(value)
        if isinstance(value, BaseException):
            return "error", cls, self._pack_error(value)
        if isinstance(value, datetime):
            zone = value.tzinfo and timezone(value.utcoffset() or timedelta())
            is_plain = cls is datetime and type(value.tzinfo) in PLAIN
            return None if is_plain else ("copy", datetime.combine(value.date(), value.time(), zone))
        for base, kind, convert in CONVERSIONS:
            if isinstance(value, base):
                return kind, convert(value)
        number = next(NUMBERS)
        self._channel.objects[number] = value
        return "mine", cls, number, id(value), list(value) if isinstance(value, list) else None

    def _pack_proxy(self, proxy: Any) -> Any:
        """A list takes its items along, because they may have been edited."""
        if proxy._handle.channel is self._channel:
            return "yours", proxy._handle.number, list(proxy) if isinstance(proxy, list) else None
        if proxy._handle.recipe:
            return "made", proxy._handle.recipe
        if proxy._handle.channel.is_usable():  # the caller has changed its user
            return "pickled", ask(pickle, "dumps", proxy)
        raise ChildProcessError(f"this {type(proxy).__name__} is from before a fork, or its process has ended")


class Unpacker(pickle.Unpickler):
    def __init__(self, file: io.BytesIO, channel: Channel) -> None:
        super().__init__(file)
        self._channel = channel

    def persistent_load(self, packed: Any) -> Any:
        return (LOADERS.get(packed[0]) or getattr(self, f"_load_{packed[0]}"))(*packed[1:])

    def _load_class(self, key: Any, details: Any) -> type:
        if key not in CLASSES:
            cls = CLASSES[key] = build_class(key, *details)
            DESCRIPTIONS[cls] = ("class", key, details)
        return CLASSES[key]

    def _load_mine(self, cls: Any, number: int, identity: int, items: Optional[List[Any]]) -> Any:
        """One object has one proxy at a time, so that it is equal to itself."""
        proxy = object.__new__(cls) if items is None else list.__new__(cls)
        vars(proxy)["_handle"] = Handle(self._channel, number)
        if items:
            list.extend(proxy, items)
        return self._channel.proxies.setdefault(identity, proxy)

    def _load_yours(self, number: int, items: Optional[List[Any]]) -> Any:
        value: Any = self._channel.objects[number]
        if items is not None:
            value[:] = items
        return value


LOADERS: Dict[str, Any] = {
    "copy": lambda value: value,
    "error": build_error,
    "made": lambda recipe: call(*recipe),
    "module": lambda name: importlib.import_module(name) if IS_CHILD else sys.modules.get(name) or Module(name),
    "path": lambda name: (UrlPath if b"://" in name else Path)(os.fsdecode(name)),
    "pickled": pickle.loads,
    "tuple": tuple.__new__,
}
CONVERSIONS: Any = (
    (PurePath, "path", os.fsencode),
    (ModuleType, "module", lambda module: module.__name__),
    (str, "copy", str.__str__),
    *((base, "copy", base) for base in (int, float, bytes, dict, set, frozenset)),
    (memoryview, "copy", bytes),
    (TracebackType, "copy", lambda _: None),
)


# What the other end calls


def call(function: Any, args: Any, kwargs: Any) -> Any:
    return function(*args, **kwargs)


def take(iterator: Iterator[Any]) -> Tuple[List[Any], Optional[Exception]]:
    """Return the next items, last first, and the exception after them."""
    items: List[Any] = []
    end, deadline = None, time.monotonic() + BATCH_SECONDS
    try:
        while not items or (len(items) < BATCH_ITEMS and time.monotonic() < deadline):
            items.append(next(iterator))
    except Exception as error:
        end = error
    return items[::-1], end


def look_up(module: ModuleType, name: str) -> Tuple[Any, Optional[str]]:
    """Return an attribute of a module, or the help of a function."""
    value = getattr(module, name)
    if isinstance(value, FunctionType):
        return None, f"{name}{importlib.import_module('inspect').signature(value)}\n\n{value.__doc__}"
    return value, None


def warn(text: str, category: Any) -> None:
    level, frame = 1, sys._getframe()
    while frame.f_back and frame.f_globals is globals():
        level, frame = level + 1, frame.f_back
    warnings.warn(text, category, stacklevel=level)


def log(fields: Dict[str, Any]) -> None:
    """Without a handler, `logging` prints each warning to stderr. As in the package, only some are meant for that."""
    logger = logging.getLogger(fields["name"])
    if logger.isEnabledFor(fields["levelno"]) and (fields["is_due"] or logger.hasHandlers()):
        logger.handle(logging.makeLogRecord(fields))


# The caller's directory, environment and log level


def read_directory() -> bytes:
    with suppress(FileNotFoundError):
        return os.fsencode(Path.cwd())
    return b"/proc/%d/cwd" % os.getpid()


def read_context() -> Tuple[bytes, Dict[bytes, bytes], int]:
    variables = {name: value for name, value in os.environb.items() if name not in LIBRARY_PATHS}
    names = [name for name in list(logging.root.manager.loggerDict) if name.partition(".")[0] == PACKAGE]
    return read_directory(), variables, min(logging.getLogger(name).getEffectiveLevel() for name in names)


def follow_context(directory: bytes, variables: Dict[bytes, bytes], level: int) -> None:
    if directory != read_directory():
        os.chdir(directory)
    if variables != dict(os.environb):
        for name in set(os.environb) - set(variables):
            os.environb.pop(name, None)
        os.environb.update(variables)
        time.tzset()
    logging.getLogger(PACKAGE).setLevel(level or 1)


# The two ends


def identify() -> Any:
    """Return the process with its user and groups. A child keeps those with which it was started."""
    return os.getpid(), os.geteuid(), os.getegid(), tuple(os.getgroups())


def adopt_effective_ids() -> None:
    """After `seteuid`, the child would count as a setuid program, which may not load the libraries of the bundle."""
    os.setregid(os.getegid(), os.getegid())
    os.setreuid(os.geteuid(), os.geteuid())


def close_channels(*, keeps_needed: bool) -> None:
    for channel in list(CHANNELS.values()):
        if channel.pid == os.getpid() and not (keeps_needed and channel.is_needed()):
            channel.close()


def connect() -> Channel:
    """Return the channel of this process and its present user. Start a child if there is none."""
    pid, caller = os.getpid(), identify()
    with LOCKS.setdefault(pid, threading.RLock()):
        if not IS_CHILD and not (caller in CHANNELS and CHANNELS[caller].is_open):
            close_channels(keeps_needed=True)
            if not PYTHON.exists():
                raise ChildProcessError(f"{PYTHON} is missing; leave {FILE.name} in its bundle, and link to it")
            (reader, its_writer), (its_reader, writer) = os.pipe(), os.pipe()
            ends = (its_reader, its_writer)
            try:
                command = [str(word) for word in (PYTHON, "-I", FILE, pid, *ends)]
                prepare = None if (os.getuid(), os.getgid()) == (os.geteuid(), os.getegid()) else adopt_effective_ids
                child = subprocess.Popen(command, env=read_context()[1], pass_fds=ends, preexec_fn=prepare)  # noqa: PLW1509, S603
            finally:
                os.close(its_reader)
                os.close(its_writer)
            CHANNELS[caller] = Channel(reader, writer, child)
        return CHANNELS[caller]


def find_channel(subject: object) -> Channel:
    """Return the channel for a request about an object. Like an open file, it outlives a change of the user."""
    handle: Optional[Handle] = subject._handle if isinstance(subject, Proxy) else None
    return handle.channel if handle and not handle.recipe and handle.channel.is_usable() else connect()


def ask(target: object, name: str, *args: Any) -> Any:
    return find_channel(args[0]).ask(target, name, args, {})


class Module(ModuleType):  # its functions and classes outlive a child, because they are found by name
    __path__: Any = ()
    __doc__: Any = property(lambda self: ask(builtins, "getattr", self, "__doc__"))

    def __getattr__(self, name: str) -> Any:
        if name in UNAVAILABLE:
            return importlib.import_module(f"{self.__name__}.{name}")
        if name.startswith("_") and name not in ("__all__", "__version__"):
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        value, doc = ask(None, "look_up", self, name)
        if doc:
            value = lambda *args, **kwargs: connect().ask(self, name, args, kwargs)  # noqa: E731
            value.__module__, value.__name__, value.__qualname__, value.__doc__ = self.__name__, name, name, doc
        if doc or isinstance(value, type):
            setattr(self, name, value)
        if name != "__all__":
            return value
        is_help = self.__name__ == PACKAGE and sys._getframe(1).f_code.co_filename.endswith("/pydoc.py")
        return [one for one in value if one not in UNAVAILABLE and (one.islower() or not is_help)]

    def __dir__(self) -> List[str]:
        return [name for name in ask(builtins, "dir", self) if name not in UNAVAILABLE]


class Importer:
    """Finds and loads the submodules."""

    def find_spec(self, name: str, *_: object) -> Any:
        if not name.startswith(f"{PACKAGE}."):
            return None
        if name.rpartition(".")[2] in UNAVAILABLE:
            raise ImportError(f"{name} {NEEDS_PACKAGE}", name=name)
        return importlib.util.spec_from_loader(name, self)  # type: ignore[arg-type]

    def create_module(self, spec: Any) -> Any:
        return ask(importlib, "import_module", spec.name)

    def exec_module(self, module: ModuleType) -> None:
        """Do nothing: each name is looked up when it is used."""


def run_child(parent: int, reader: int, writer: int) -> None:
    """Answer requests until the parent ends. Only the parent decides what Ctrl-C and SIGTERM mean."""

    def emit(record: logging.LogRecord) -> None:
        fields = {**vars(record), "msg": record.getMessage(), "args": (), "exc_info": None}
        fields["is_due"] = importlib.import_module(PACKAGE + "._calls.log").is_due(record)
        with suppress(ChildProcessError):
            ask(None, "log", fields)

    def watch() -> None:
        while os.getppid() == parent:  # a fork of the parent may keep the pipe open
            time.sleep(0.2)
        channel.close()

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1):
        signal.signal(number, lambda *_: connect().raise_stop() if CHANNELS else None)
    os.set_inheritable(reader, False)
    os.set_inheritable(writer, False)
    handler: Any = logging.Handler()
    handler.emit = emit
    logging.getLogger(PACKAGE).addHandler(handler)
    warnings.simplefilter("always")
    warnings.simplefilter("ignore", ResourceWarning)
    warnings.showwarning = lambda message, category, *_: ask(None, "warn", str(message), category)
    with LOCKS.setdefault(os.getpid(), threading.RLock()):
        channel = CHANNELS[identify()] = Channel(reader, writer)
    threading.Thread(target=watch, daemon=True).start()
    while channel.inboxes[MAIN].peek()[0] == "ask":
        channel.serve(*channel.inboxes[MAIN].get()[1:])


if IS_CHILD:
    run_child(*map(int, sys.argv[1:]))
else:
    logging.getLogger(PACKAGE)  # `read_context` needs its level
    atexit.register(close_channels, keeps_needed=False)
    sys.meta_path.insert(0, Importer())
    sys.modules[PACKAGE] = Module(PACKAGE)
    vars(sys.modules[PACKAGE]).update(__file__=__file__, __spec__=__spec__, _unpickle=_unpickle, UrlPath=UrlPath)
