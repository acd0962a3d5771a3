"""Runs rounds of `campaign.py` and `breaking.py`. `make campaign` runs many, and shows what they did."""

from __future__ import annotations

import os

import pytest

from recover import breaking
from recover.campaign import Round
from recover.sites import Site
from support.etcd.releases import LINES

pytestmark = pytest.mark.slow

ROUNDS = int(os.environ.get("DCOS_ETCD_TEST_ROUNDS", "2"))

each_seed = pytest.mark.parametrize(
    ("seed", "site_name"), [(seed, f"systemd-{LINES[seed % len(LINES)]}") for seed in range(ROUNDS)]
)


@each_seed
def test_the_advice_repairs_up_to_three_faults_and_keeps_each_stored_write(new_site: Site, seed: int) -> None:
    played = breaking.Round(new_site, seed)
    try:
        played.run()
    finally:
        print(*played.operator.log, sep="\n")  # noqa: T201


@pytest.mark.parametrize(
    "faults",
    [
        [("wiped and ahead", [0]), ("stopped", [2])],
        [("wiped and ahead", [0]), ("stopped", [0, 1, 2])],
        [("no calls out", [2])],
        [("no calls in", [2])],
    ],
    ids=["wiped member serves", "wiped member is stopped", "no calls out", "no calls in"],
)
def test_the_advice_keeps_the_writes_of_the_majority(new_site: Site, faults: list[tuple[str, list[int]]]) -> None:
    played = breaking.Round(new_site, 0)
    try:
        played.run(faults)
    finally:
        print(*played.operator.log, sep="\n")  # noqa: T201


@each_seed
def test_two_faults_leave_one_cluster_a_named_loss_and_a_way_out(own_site: Site, seed: int) -> None:
    played = Round(own_site, seed)
    try:
        played.run()
    finally:
        print("\n".join(played.log), f"outcome: {dict(played.outcome)}", sep="\n")  # noqa: T201
