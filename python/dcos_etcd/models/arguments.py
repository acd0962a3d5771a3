"""Arguments of the API functions: TLS files, progress events and the hooks of a restore."""

import os
from collections.abc import Sequence
from typing import Literal, Protocol, TypedDict

from dcos_etcd._base.model import model


@model
class Tls:
    """TLS settings for connections to etcd. All files are in PEM format.

    Attributes:
        cacert: The file with the servers' certificates, or the CAs that signed them. `None` uses the system's CAs.
        cert: The file with the client certificate, if the servers require one.
        key: The file with the private key of the client certificate. `cert` and `key` must be given together.
        server_name: The name that the server certificates must have, if it is not the host name of the endpoint.
        insecure_skip_tls_verify: Accept every server. Whoever can redirect the connection then gets the password, and
            can forge the data.
    """

    cacert: str | os.PathLike[str] | None = None
    cert: str | os.PathLike[str] | None = None
    key: str | os.PathLike[str] | None = None
    server_name: str | None = None
    insecure_skip_tls_verify: bool = False


class Access(TypedDict, total=False, closed=True):
    """The arguments that reach a cluster, for `**access`. Each key can be omitted.

    Attributes:
        endpoints: The URLs of the members.
        tls: The certificates.
        user: Name and password.
        dial_timeout: The timeout for a connection.
        command_timeout: The timeout for one short request.
    """

    endpoints: str | Sequence[str]
    tls: Tls | None
    user: tuple[str, str] | None
    dial_timeout: float
    command_timeout: float


@model
class Progress:
    """The progress of a running function, as passed to a progress callback.

    Attributes:
        stage: The current stage. `receive`: the snapshot is received from a server. `read`: a snapshot file or the keys
            of a live cluster are read. `check`: database pages are checked. `write`: data is written to a new database
            or to a live cluster. `sync`: written files are synced to disk.
        done: The number of bytes that this stage has processed.
        total: The number of bytes that this stage will process, or `None` if it is unknown.
    """

    stage: Literal["receive", "read", "check", "write", "sync"]
    done: int
    total: int | None


class DataDirMoveHooks(Protocol):
    """Hooks that `restore` calls directly before and after it moves the new data directory into place."""

    def on_before_move(self) -> object:
        """Called before the verified new directory is moved into place, even if there is no old directory.

        An exception stops the restore. The return value is ignored.
        """

    def on_after_move(self) -> object:
        """Called when the new directory is in place. An exception moves the old directory back.

        The return value is ignored.
        """
