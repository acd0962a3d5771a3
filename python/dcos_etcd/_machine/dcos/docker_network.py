"""Says how Docker's network `calico` comes back after a restore.

DC/OS makes etcd the cluster store of Docker, which writes keys of the v2 API. No snapshot has these. A note in
ZooKeeper keeps `packages/calico/extra/create-calico-docker-network.py` of DC/OS from creating the network again, but
that script accepts one that exists.
"""

from pathlib import Path

from dcos_etcd._base.paths import exists

_SETTINGS = "opt/mesosphere/etc/calico"
_CREATE = (
    "docker network create --driver calico --ipam-driver calico-ipam --opt org.projectcalico.profile=calico "
    "--subnet SUBNET calico"
)

WARNING = (
    "Docker keeps its network calico in keys of the v2 API, which no backup has. When etcd serves again, run "
    f"'docker network inspect calico' on one agent. If it is missing, run there: \"{_CREATE}\". SUBNET is "
    f"CALICO_IPV4POOL_CIDR in /{_SETTINGS}/. Then restart the Docker tasks of that network. These steps follow the "
    "source of DC/OS, and have not run on a real cluster"
)


def has_calico(root: Path) -> bool:
    return exists(root / _SETTINGS / "calico_enabled")
