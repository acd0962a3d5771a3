import pytest

from support.machines.kubeadm.cluster import KubeadmCluster


@pytest.fixture(scope="package")
def cluster(needs_kubeadm, tmp_path_factory):
    """Three control-plane nodes and a worker. Each test leaves them healthy."""
    with KubeadmCluster(tmp_path_factory.mktemp("kubeadm")) as started:
        started.create()
        yield started
