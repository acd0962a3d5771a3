"""The advice for the masters that a recovery leaves out."""

import re
from pathlib import Path
from types import SimpleNamespace

from dcos_etcd._cluster.recover.forward import warn_about_left_out
from dcos_etcd.models import MemberSetup


def test_each_command_has_the_address_of_its_master():
    setup = MemberSetup(
        kind="dcos", source="", name="a", data_dir=Path(), peer_urls=(), client_url="", tls=None, owner=(0, 0)
    )
    unstarted = SimpleNamespace(id="b2", name="", peer_urls=("https://10.0.0.2:2380",))
    surveys = {"10.0.0.1": SimpleNamespace(setup=setup, members=[unstarted])}

    [warning] = warn_about_left_out(SimpleNamespace(left_out=("b2", "etcd-10.0.0.3"), learners=()), surveys)

    assert re.findall(r"leave-cluster --node-ip ([\w.]+)", warning.message) == ["10.0.0.2", "10.0.0.3"]
