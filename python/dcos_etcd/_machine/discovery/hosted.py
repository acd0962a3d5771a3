"""Describes the member of the container next to which this agent runs."""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import dropwhile
from pathlib import Path
from urllib.parse import urlsplit

from dcos_etcd._base.model import model
from dcos_etcd._base.paths import exists
from dcos_etcd._machine.data_dir import nearest_dir
from dcos_etcd._machine.discovery import bitnami
from dcos_etcd._machine.discovery.container import add_stored
from dcos_etcd._machine.discovery.launch import UNKNOWN, Launch
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.member import describe
from dcos_etcd._machine.discovery.pods import expand
from dcos_etcd._machine.discovery.settings import PEER_URLS, Settings, read_settings
from dcos_etcd._machine.discovery.wrappers import find_etcd, is_etcd
from dcos_etcd._machine.hosting import LOOPBACK_OBSTACLE, TLS_FILES, Container, Mount
from dcos_etcd._machine.system import is_local, is_loopback, url_hosts
from dcos_etcd.exceptions import DiscoveryError
from dcos_etcd.models import MemberSetup
from dcos_etcd.models._problems import make_risk
from dcos_etcd.models.problem import Problem

_STATE_NAME = ".dcos-etcd"
_MACHINE = Machine(Path("/"))


@model(kw_only=False)
class _WithCopies(Machine):
    """The files of the agent, and those that the coordinator has copied out of etcd's container."""

    copies: Mapping[str, str]

    def read_bytes(self, name: str, limit: int) -> bytes | None:
        return self.copies[name].encode()[:limit] if name in self.copies else super().read_bytes(name, limit)


def describe_hosted(container: Container) -> MemberSetup:
    """Return the member with the URL that it has in its own network.

    Raises:
        DiscoveryError: The container runs no etcd, or its configuration file can't be read.
    """
    start = _to_launch(container)
    launch = _find_command(start)
    settings = add_stored(_read_settings(container, launch or _guess_command(start), is_guess=launch is None))
    obstacles = [*container.obstacles]
    if not container.shares_network:
        urls = [url for url in settings.urls("listen-client-urls") if not all(map(is_loopback, url_hosts([url])))]
        settings = replace(settings, values=settings.values | {"listen-client-urls": ",".join(urls)})
        if not urls:
            obstacles.append(LOOPBACK_OBSTACLE)
    setup = describe(_MACHINE, settings, container.kind, container.label)
    if setup.peer and not container.shares_network:
        setup = replace(setup, peer=replace(setup.peer, listen_urls=()))
    if setup.peer and any(container.hides(getattr(setup.peer.tls, name, None)) for name in TLS_FILES):
        # Such certificates can't be checked, but they are not missing.
        setup = replace(setup, peer=replace(setup.peer, cert=None, tls=None, checks_clients=False))
    volume = _find_volume(container, setup.data_dir)
    if volume is None or not volume.is_lasting:
        reason = (
            f"the container keeps {setup.data_dir} outside of a volume, or in an emptyDir or tmpfs, so its data "
            "ends with it; take a backup, give it a lasting volume, and then recover from the backup"
        )
        # Each container gets a tmpfs of its own, but those of a pod share an emptyDir.
        doubt = f"{container.label} keeps {setup.data_dir} in a tmpfs" if volume and container.kind == "docker" else ""
        return replace(setup, obstacles=(reason, *obstacles), data_doubt=setup.data_doubt or doubt)
    setup = replace(setup, keep_dir=_choose_keep_dir(setup.data_dir, volume))
    if os.geteuid() != 0:
        setup = replace(setup, owner=(os.geteuid(), os.getegid()))
    obstacles += _check_volume(setup)
    if _runs_bitnami(start):
        obstacles += _check_bitnami(setup, start)
    return replace(setup, obstacles=(*setup.obstacles, *obstacles))


def find_state_dir(setup: MemberSetup) -> Path:
    return setup.keep_dir or setup.data_dir / _STATE_NAME


def find_login(container: Container) -> tuple[str, str] | None:
    """Return the user with which the start script of Bitnami's image has enabled authentication."""
    launch = _to_launch(container)
    password = bitnami.read_files(launch).get("ETCD_ROOT_PASSWORD")
    return ("root", password) if password else None


def list_risks(container: Container, setup: MemberSetup) -> Iterator[Problem]:
    launch = _to_launch(container)
    may_have_peers = "," in launch.variables.get("ETCD_INITIAL_CLUSTER", "") or container.kind == "statefulset"
    if _runs_bitnami(launch) and may_have_peers and setup.keep_dir is None:
        yield make_risk(
            "old-data-unprotected",
            f"the old data is kept inside {setup.data_dir}, which Bitnami's start script can empty if a member "
            "fails while the others are healthy. The undo is then lost. To be safe, copy the volumes first",
        )


def list_client_flags(container: Container, setup: MemberSetup) -> Iterator[str]:
    """Yield the flags with which etcdctl reaches etcd from within etcd's own container."""
    url, given = urlsplit(setup.client_url), container.certificates
    # etcdctl has no --server-name, so the URL needs the name that is in etcd's certificate.
    host = (given and given.server_name) or (setup.tls and setup.tls.server_name)
    if host and url.scheme == "https":
        yield f"--endpoints=https://{f'[{host}]' if ':' in host else host}:{url.port}"
    else:
        yield f"--endpoints={setup.client_url}"
    for name in TLS_FILES:
        if (path := getattr(setup.tls, name, None)) and (volume := _find_volume(container, Path(path))):
            yield f"--{name}={volume.path / Path(path).relative_to(volume.seen_at)}"


def find_public_url(container: Container) -> str | None:
    """Return the client URL that the member advertises, if it is known and can lead to it from another machine."""
    start = _to_launch(container)
    launch = _find_command(start)
    settings = _read_settings(container, launch or _guess_command(start), is_guess=launch is None)
    known = (url for url in settings.urls("advertise-client-urls") if UNKNOWN not in url)
    return next((url for url in known if not all(map(is_local, url_hosts([url])))), None)


def _to_launch(container: Container) -> Launch:
    is_pod = container.kind == "statefulset"
    variables = dict(os.environ) if is_pod else {}
    for assignment in container.variables:
        name, _, value = assignment.partition("=")
        variables[name] = expand(value, variables) if is_pod else value
    launch = Launch(
        words=tuple(expand(word, variables) if is_pod else word for word in container.words),
        variables=variables,
        directory=container.directory,
        mounts={mount.path: mount.seen_at for mount in container.mounts},
        in_container=True,
        image=container.image,
    )
    return bitnami.prepare(launch) if _runs_bitnami(launch) else launch


def _runs_bitnami(launch: Launch) -> bool:
    """A command that runs etcd itself skips the scripts of the image."""
    return bitnami.is_image(launch) and _find_command(launch) is None


def _find_command(start: Launch) -> Launch | None:
    """Return how etcd is started, or `None` if only a script in the image has its flags."""
    if start.words and start.words[0].startswith("-"):  # the arguments for the entrypoint of the image
        return replace(start, words=("etcd", *start.words))
    # Entrypoints such as tini run their arguments.
    words = tuple(dropwhile(lambda word: not is_etcd(word), start.words))
    return find_etcd(_MACHINE, start) or (replace(start, words=words) if words else None)


def _guess_command(start: Launch) -> Launch:
    """Start scripts usually pass their flags on to etcd."""
    return replace(start, words=("etcd", *dropwhile(lambda word: not word.startswith("--"), start.words)))


def _read_settings(container: Container, launch: Launch, *, is_guess: bool) -> Settings:
    """Leave to the data what only a script computes."""
    copies = dict(container.files)
    launch = replace(launch, mounts={**launch.mounts, **{path: path for path in copies}})
    settings = read_settings(_WithCopies(_MACHINE.root, copies), launch)
    values = dict(settings.values)
    if UNKNOWN in settings["data-dir"] or (is_guess and "data-dir" not in values):
        found = list(_list_data(container))
        if len(found) != 1:
            raise DiscoveryError(
                f"{container.label} has no etcd command that names a data directory, and its volumes have "
                f"{len(found) or 'no'} such directories; if it runs etcd, set ETCD_DATA_DIR in it"
            )
        values["data-dir"] = found[0]
    if is_guess or UNKNOWN in settings["listen-client-urls"]:
        known = [url for url in values.get("listen-client-urls", "").split(",") if url and UNKNOWN not in url]
        values["listen-client-urls"] = ",".join(known) or f"http{'s' if settings['cert-file'] else ''}://0.0.0.0:2379"
    computed = [name for name in ("name", PEER_URLS) if UNKNOWN in settings[name]]
    stored = add_stored(replace(settings, values={"data-dir": values.get("data-dir") or settings["data-dir"]})).values
    return replace(settings, values=values | {name: stored[name] for name in computed if stored.get(name)})


def _list_data(container: Container) -> Iterator[str]:
    for mount in container.mounts:
        with suppress(OSError):
            top = Path(mount.seen_at)
            for place in [top] if exists(top / "member") else sorted(top.iterdir()):
                if (place / "member/snap").exists():
                    yield str(Path(mount.path) / place.relative_to(top))


def _find_volume(container: Container, data_dir: Path) -> Mount | None:
    mounts = [mount for mount in container.mounts if data_dir.is_relative_to(mount.seen_at)]
    return max(mounts, key=lambda mount: len(mount.seen_at), default=None)


def _choose_keep_dir(data_dir: Path, volume: Mount) -> Path | None:
    """Return a place beside the data directory, because start scripts delete that directory with all that is in it."""
    beside = data_dir.parent / _STATE_NAME / data_dir.name
    is_inside = data_dir == Path(volume.seen_at) or (data_dir / _STATE_NAME).exists()
    with suppress(OSError):
        return beside if not is_inside and os.access(nearest_dir(beside), os.W_OK) else None
    return None


def _check_volume(setup: MemberSetup) -> Iterator[str]:
    with suppress(OSError):
        for path in dict.fromkeys((nearest_dir(setup.data_dir), nearest_dir(setup.data_dir / "member"))):
            if not os.access(path, os.W_OK):
                yield f"etcd's user {os.geteuid()} can't write {path}; give it to that user"


def _check_bitnami(setup: MemberSetup, launch: Launch) -> Iterator[str]:
    """Yield the reasons for which the start script would delete the restored data."""
    if launch.variables.get("ETCD_DISASTER_RECOVERY", "").lower() in ("1", "yes", "true"):
        yield (
            "with ETCD_DISASTER_RECOVERY, the start script deletes restored data; turn it off (in the chart: "
            "disasterRecovery.enabled=false)"
        )
    note = setup.data_dir.parent / "member_removal.log"
    if exists(note) and not os.access(note.parent, os.W_OK):
        yield f"{note} makes the start script delete all data, and etcd's user can't move it; delete it from the volume"
