"""A healthy job stays green. `repository/test_lives.py` plays all lives to their end, with a faked clock."""

import pytest

from support.lives import play


@pytest.mark.parametrize(
    "name", ["kubernetes_jobs_and_events", "nightly_scale_down", "stray_file_removed", "intended_restores"]
)
def test_a_healthy_life_fails_no_run(name, tmp_path):
    life = play(name, tmp_path, max_runs=5)

    assert (life.runs, life.failures) == (5, [])
