import pytest

from dcos_etcd.testing import Cluster
from safeguards.copies import NAMES, Copy
from safeguards.jobs import Site
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect, put_op
from support.stores.http_server import FixedAnswerServer


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Cluster(1, extra_args=QUICK_START) as cluster:
        connect(cluster).transact([put_op(name, b"value") for name in NAMES])
        yield Site(cluster, tmp_path / "original")


@pytest.fixture
def copy(site, tmp_path):
    with FixedAnswerServer() as service:
        yield Copy(site.path, tmp_path / "second", service)
