"""Plays each healthy life with a faked clock."""

from datetime import timedelta

import pytest

from support.lives import LIVES, play
from support.needs import needs
from support.stores.object_stores import PROGRAMS

pytestmark = [needs("stores"), pytest.mark.slow]


@pytest.mark.parametrize("hours", [1, 24])
@pytest.mark.parametrize("name", LIVES)
def test_a_healthy_life_fails_no_run(name, hours, tmp_path, record_property):
    life = play(name, tmp_path, PROGRAMS / "lib/faketime/libfaketime.so.1", timedelta(hours=hours))

    record_property("runs", life.runs)
    assert life.failures == []
