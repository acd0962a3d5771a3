"""One file of the start script of a DC/OS master. `start_files` says how they are used."""

from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.model import model
from dcos_etcd._base.paths import sync_dir
from dcos_etcd.exceptions import DcosError

_MODE = 0o644


@model
class StartFile:
    """A file with its content in Latin-1, or with `None` if it does not exist. The journal stores these fields."""

    path: Path
    content: str | None
    mode: int = _MODE
    owner: tuple[int, int] | None = None

    @classmethod
    def read(cls, path: Path) -> StartFile:
        try:
            content, mode, owner = _core.read_small_file(str(path))
        except FileNotFoundError:
            return cls(path=path, content=None)
        except OSError as error:
            raise DcosError(f"{path}: {error.strerror}; remove it, and restore again") from None
        return cls(path=path, content=content.decode("latin-1"), mode=mode, owner=owner)

    def write(self) -> None:
        """Replace the file, or delete it if it has no content."""
        if self.content is not None:
            _core.replace_file(str(self.path), self.content.encode("latin-1"), mode=self.mode, owner=self.owner)
        else:
            self.path.unlink(missing_ok=True)
            sync_dir(self.path.parent)
