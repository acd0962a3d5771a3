"""A read-only Kubernetes API for a snapshot. It opens no connection, so no stored webhook is ever called.

`listener` speaks HTTP and checks the secret, `routes` chooses the answer, `catalog` has the resources and their
versions, `reading` reads the objects, and `kubeconfig` owns the file with the secret.
"""

from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from dataclasses import field
from pathlib import Path
lazy import secrets
lazy import tempfile

from dcos_etcd._base.model import model
from dcos_etcd._base.paths import clean_local_path
lazy from dcos_etcd._calls.arguments import StrPath
lazy from dcos_etcd.kubernetes._server.kubeconfig import written
lazy from dcos_etcd.kubernetes._server.listener import listen
lazy from dcos_etcd.kubernetes._server.routes import Api
lazy from dcos_etcd.kubernetes._store import Store


@model
class Server:
    """A running server of `Cluster.serve`.

    Attributes:
        kubeconfig: The absolute path of the file for kubectl, helm, k9s and client libraries.
        url: The address, such as `http://127.0.0.1:40123`.
        token: The secret. A client without the kubeconfig sends it in the header `Authorization: Bearer TOKEN`.
    """

    kubeconfig: Path
    url: str
    token: str = field(repr=False)


@contextmanager
def serve(store: Store, path: StrPath | None, report: Callable[[str], None] | None = None) -> Generator[Server]:
    """Answer requests in threads during a `with` block. `report` gets the warnings that clients get."""
    # These imports are slow, and only this function needs them.
    with ExitStack() as stack:
        if path is None:
            path = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dcos-etcd-"))) / "kubeconfig"
        file, token = Path(clean_local_path("kubeconfig", path)).absolute(), secrets.token_hex(32)
        url = stack.enter_context(listen(Api(store), token, report))
        stack.enter_context(written(file, url, token))
        yield Server(kubeconfig=file, url=url, token=token)
