"""Fixtures with running clusters. `sites.on_sites` chooses the set-up and the release of etcd."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from recover.sites import Site
from support.machines.namespaces import SUITE


@pytest.fixture
def site_name() -> str:
    return "systemd"


@pytest.fixture(scope="package")
def spare_sites(needs_machines) -> Iterator[list[Site]]:
    """The site of the last test, if the next one may use it."""
    sites: list[Site] = []
    yield sites
    for site in sites:
        site.group.close()


@pytest.fixture
def own_site(site_name: str, spare_sites: list[Site], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A site that the test may leave in any state."""
    wanted = (*site_name.split("-"), *("3.6", SUITE)[site_name.count("-") :])
    site = spare_sites.pop() if spare_sites else None
    if site and (site.kind, site.release, site.group.suite) != wanted:
        site.group.close()
        site = None
    site = site or Site(tmp_path_factory.mktemp("site"), *wanted)
    try:
        site.reset()
        yield site
    finally:
        if site not in spare_sites:
            site.group.close()


@pytest.fixture
def new_site(site_name: str, spare_sites: list[Site], request: pytest.FixtureRequest) -> Site:  # noqa: ARG001 - `on_sites` needs it
    """An `own_site` that still has the ids of its backup."""
    while spare_sites:
        spare_sites.pop().group.close()
    return request.getfixturevalue("own_site")


@pytest.fixture
def site(request: pytest.FixtureRequest, own_site: Site, spare_sites: list[Site]) -> Iterator[Site]:
    """A site that the next test gets too. The test must leave three running members with their settings."""
    failures = request.session.testsfailed
    yield own_site
    if request.session.testsfailed == failures:
        spare_sites.append(own_site)
