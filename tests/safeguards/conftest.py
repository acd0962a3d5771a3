import pytest

from safeguards.sites import open_site


@pytest.fixture
def site(needs_agents, tmp_path):
    with open_site(3, tmp_path) as opened:
        yield opened


@pytest.fixture
def single(needs_agents, tmp_path):
    """A site with one member, which is much faster."""
    with open_site(1, tmp_path) as opened:
        yield opened
