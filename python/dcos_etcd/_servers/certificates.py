"""Creates certificates for servers and clients on 127.0.0.1."""

import os
import ssl
from pathlib import Path

from dcos_etcd._base.model import model
from dcos_etcd._base.paths import clean_local_path
from dcos_etcd.exceptions import MissingDependencyError
from dcos_etcd.models import Tls


@model(kw_only=False)
class Certificates:
    """PEM files of a new certificate authority, with one certificate for servers on 127.0.0.1 and one for clients."""

    ca: Path
    server_cert: Path
    server_key: Path
    client_cert: Path
    client_key: Path

    @classmethod
    def create(cls, directory: str | os.PathLike[str], client_name: str = "root") -> Certificates:
        """Create new certificates in a directory.

        Args:
            directory: The directory for the files. It is created if it does not exist.
            client_name: The common name of the client certificate, which is the user name in etcd.

        Raises:
            MissingDependencyError: trustme is not installed.
        """
        try:
            import trustme  # noqa: PLC0415 - only tests with TLS need it
        except ImportError as error:
            message = "certificates for tests need the package trustme: pip install trustme"
            raise MissingDependencyError(message, package="trustme", extra="testing") from error

        into = Path(clean_local_path("directory", directory))
        into.mkdir(parents=True, exist_ok=True)
        made = cls(*(into / f"{name}.pem" for name in ("ca", "server", "server-key", "client", "client-key")))
        authority = trustme.CA()
        authority.cert_pem.write_to_path(str(made.ca))
        for cert, cert_path, key_path in (
            (authority.issue_cert("127.0.0.1", "localhost"), made.server_cert, made.server_key),
            (authority.issue_cert("127.0.0.1", common_name=client_name), made.client_cert, made.client_key),
        ):
            cert.cert_chain_pems[0].write_to_path(str(cert_path))
            cert.private_key_pem.write_to_path(str(key_path))
            key_path.chmod(0o600)
        return made

    @property
    def tls(self) -> Tls:
        """The value for the `tls` argument of functions in `dcos_etcd`."""
        return Tls(cacert=self.ca, cert=self.client_cert, key=self.client_key)

    def context(self) -> ssl.SSLContext:
        """Return an SSL context with the client certificate, for the standard library.

        With authentication, etcd's HTTP gateway refuses this certificate, because it has a common name. Present
        `server_cert` there, and log in with a password.
        """
        context = ssl.create_default_context(cafile=str(self.ca))
        context.load_cert_chain(self.client_cert, self.client_key)
        return context
