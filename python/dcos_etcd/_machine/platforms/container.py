"""An etcd in a container, of which only the variables and the volume are visible."""

import os
from dataclasses import replace
from pathlib import Path

from dcos_etcd._machine.data_dir import find_deleted_database, is_missing
from dcos_etcd._machine.platforms.base import ServiceState, Ssh, Unmanaged, build_controls
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.wording import Newcomer, Survivor, Wording, relist, restore_member
from dcos_etcd.models.advice import (
    Advice,
    join,
)
lazy from dcos_etcd.models import MemberSetup

_BACKUP_DIR = "BACKUP_DIR must be a volume that outlives this container, and that each member can mount."
_FLAGS = "--containers A,B,C or --statefulset NAMESPACE/NAME"
_SHORTCUT = f"If you pass {_FLAGS}, this diagnosis prints one command instead of the following steps."


class _Wording(Wording):
    def assume_controls(self, known: Controls) -> Controls:
        return known

    def examine(self, who: str) -> str:
        return f"Run this diagnosis on the volume of {who}. Or examine all members at once, with {_FLAGS}."

    def reach(self) -> str:
        return "Run this diagnosis again with --data-dir, and with its client URL in --endpoints."

    def ask_unlisted(self, own: Controls | None) -> Advice:
        return join("If the cluster has other members, run this again with their --endpoints, and with their volumes.")

    def start(self, controls: Controls, where: str) -> Advice:
        return join(f"Start the container {where}; if it exits again, its log says why.")

    def stop(self, controls: Controls, who: str, reason: str) -> Advice:
        return join(f"Stop the container of {who}, because {reason}.")

    def rejoin(self, controls: Controls, member: Newcomer) -> Advice:
        if not member.peer_url:
            return join(
                "The volume does not say which member it belongs to. Run this again with the variables ETCD_NAME and "
                "ETCD_INITIAL_ADVERTISE_PEER_URLS of its container, which prints the steps."
            )
        return join(
            _SHORTCUT,
            "Stop its container, and move any folder 'member' of its volume aside. Bitnami's Helm chart 11 or newer "
            "does the rest if the data directory is empty. In all other cases, add the member again:",
            relist(member),
            "Start it with the variables that this prints; in Bitnami's image, run 'etcd' instead of the start script. "
            "Then run this diagnosis again, which prints the command that gives it a vote.",
        )

    def spread(self, controls: Controls, survivor: Survivor, cluster: str) -> Advice:
        first = None if survivor.endpoint else "Stop all containers."
        return join(first, _BACKUP_DIR, super().spread(controls, survivor, cluster))

    def restore(self, controls: Controls, file: str, cluster: str) -> Advice:
        members = controls.initial_cluster or cluster
        return join(
            _SHORTCUT,
            "With all containers stopped, run this on the volume of each member, with its NAME and its data directory "
            f"DIR (here {controls.data_dir}). Then start all; with Bitnami's image, turn off ETCD_DISASTER_RECOVERY "
            "first, which would delete the data:",
            restore_member(file, "DIR", members or "NAME=URL,..."),
            None if members else "For a single member with etcd's defaults, leave out --name and --initial-cluster.",
        )

    def place_only_copy(self, name: str) -> tuple[str, str]:
        return f"BACKUP_DIR/{name}", f"{_BACKUP_DIR} Verify the file from another container before you stop etcd."

    def name_file(self, purpose: str) -> str:
        return f"BACKUP_DIR/{super().name_file(purpose)}"


class Container(Unmanaged):
    """The member of a volume. Docker or Kubernetes stops and starts it."""

    is_found_by_variables = True
    ssh: Ssh = "none"
    wording = _Wording()
    default_dirs = ("/var/lib/etcd", "/bitnami/etcd", "/etcd", "/etcd-data", "/var/run/etcd")

    def uses_data_dir(self, setup: MemberSetup) -> bool:
        # The process of another container is not visible, so the files must do as a sign.
        has_files = not is_missing(setup.data_dir / "member")
        return has_files or find_deleted_database(setup.data_dir) is not None

    def read_state(self, setup: MemberSetup, root: Path) -> ServiceState:
        return ServiceState("unknown", "its container was not checked: see 'docker ps' or 'kubectl get pod'")

    def read_controls(self, setup: MemberSetup, *, has_failed: bool = False) -> Controls:
        cluster = os.environ.get("ETCD_INITIAL_CLUSTER", "")
        return replace(build_controls(setup), initial_cluster=cluster, may_have_peers=not cluster)
