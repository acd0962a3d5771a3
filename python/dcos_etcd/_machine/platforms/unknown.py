"""An etcd of which only the client URLs are known, or whose distribution keeps its settings to itself."""

from pathlib import Path

from dcos_etcd._machine.platforms.base import ServiceState, Ssh, Unmanaged, build_controls
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.wording import Wording
from dcos_etcd.models import MemberSetup

NO_CONTROLS = Controls(start="", stop="", data_dir=Path("DIR"), kind="unknown")


class _Wording(Wording):
    def examine(self, who: str) -> str:
        return f"Run this diagnosis on the machine of {who}, without --endpoints. For a container, add --data-dir."


class UnknownPlatform(Unmanaged):
    """Its repairs need only etcd and etcdctl."""

    is_examinable = False
    ssh: Ssh = "possible"
    wording = _Wording()

    def read_state(self, setup: MemberSetup, root: Path) -> ServiceState:
        return ServiceState("unknown", "its manager is unknown")

    def read_controls(self, setup: MemberSetup, *, has_failed: bool = False) -> Controls:
        return build_controls(setup)
