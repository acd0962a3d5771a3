import pytest

pytest.register_assert_rewrite("safeguards.copies", "safeguards.jobs", "safeguards.restores", "safeguards.sites")

from safeguards.sites import open_site  # noqa: E402 - its assertions must show their values


@pytest.fixture
def site(tmp_path):
    with open_site(3, tmp_path) as opened:
        yield opened


@pytest.fixture
def single(tmp_path):
    """A site with one member, which is much faster."""
    with open_site(1, tmp_path) as opened:
        yield opened
