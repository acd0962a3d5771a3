"""Runs rounds of `campaign.py`, one after the other on the same cluster."""

import os

import pytest

from kubeadm.campaign import Round

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", range(int(os.environ.get("DCOS_ETCD_TEST_ROUNDS", "3"))))
def test_the_advice_repairs_two_faults_and_kubernetes_works(cluster, seed):
    played = Round(cluster, seed)
    try:
        played.run()
    finally:
        print(played.faults, played.operator.steps, *played.operator.log, sep="\n")  # noqa: T201
