"""`revert` undoes no change of a volume that protects its disk."""

import pytest

from dcos_etcd._commands.revert import fields
from dcos_etcd.kubernetes import Resource
from support.kubernetes.accidents import manifests as make

VOLUMES = Resource(
    group="",
    version="v1",
    kind="PersistentVolume",
    plural="persistentvolumes",
    namespaced=False,
    prefix=b"/registry/persistentvolumes/",
)


@pytest.mark.parametrize(("old", "new"), [("Delete", "Retain"), ("Recycle", "Retain"), ("Retain", "Recycle")])
def test_a_volume_ends_with_the_policy_that_keeps_its_data(old, new):
    before, after = make.volume("disk", "old-class", old), make.volume("disk", "new-class", new)

    reverted = fields.take_back(VOLUMES, before, after, live=after)

    assert reverted == make.volume("disk", "old-class", "Retain")
    assert ("its policy stays Retain" in fields.describe_kept(VOLUMES, before, after)) == (new == "Retain")
