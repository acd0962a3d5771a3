"""The servers of k3s and RKE2.

A server writes the settings of etcd at each start, and adds itself to the cluster. So no step edits these settings, or
adds a member. Only a reset also brings back the certificates that belong to the data.
"""

import re
from dataclasses import replace
from pathlib import Path

from dcos_etcd import _core
from dcos_etcd._base.output.commands import PROGRAM, Command
from dcos_etcd._machine.discovery.machine import Machine
from dcos_etcd._machine.discovery.rancher import TITLES, UNITS, default_config, read_server
from dcos_etcd._machine.platforms.controls import Controls
from dcos_etcd._machine.platforms.systemd import Systemd, SystemdWording
from dcos_etcd._machine.platforms.wording import Newcomer, Survivor
from dcos_etcd.models.advice import (
    Advice,
    condition,
    join,
    on_files,
)
lazy from dcos_etcd.models import MemberSetup


class Rancher(Systemd):
    """The member of a server. `kind` is also the name of its program."""

    is_driven = False
    may_be_unused = False
    ssh = "possible"

    def __init__(self, kind: str) -> None:
        self._kind, self._unit = kind, UNITS[kind]
        self._config = default_config(kind)
        self.manager = TITLES[kind]
        self.wording = _Wording(kind, self.start_command(self._unit))

    def unit(self, setup: MemberSetup) -> str:
        return self._unit

    def read_controls(self, setup: MemberSetup, *, has_failed: bool = False) -> Controls:
        machine = Machine(Path("/"))
        server = read_server(machine, self._kind)
        places = server.locate("server")
        return replace(
            super().read_controls(setup, has_failed=has_failed),
            may_have_peers=True,  # the settings of the first server never name another one
            config_file="" if server.config == self._config else server.config,
            join_source=f"{machine.hostname} has {places}" if places else "",
        )


class K3s(Rancher):
    """etcd is a part of the server's process."""

    def __init__(self) -> None:
        super().__init__("k3s")


class Rke2(Rancher):
    """etcd is a pod, which outlives the unit."""

    def __init__(self) -> None:
        super().__init__("rke2")

    def stop_command(self, unit: str) -> str:
        end = Command("pkill", "--ns", "1", "--nslist", "net", "-x", "etcd")
        return f"{super().stop_command(unit)} && ({end} || true)"


class _Wording(SystemdWording):
    def __init__(self, kind: str, start: str) -> None:
        self._kind, self._start, self._config = kind, start, default_config(kind)

    def renew_certificate(self, *, is_expired: bool) -> Advice:
        return join("Restart the servers, one after the other. Each renews its certificates at its start.")

    def assume_controls(self, known: Controls) -> Controls:
        return replace(known, start=self._start)

    def ask_unlisted(self, own: Controls | None) -> Advice:
        text = "If the cluster has other servers, run this diagnosis on them."
        if own is None:
            return join(text)
        return join(
            text, condition("If they serve"), "Give this one their data.", self.rejoin(own, Newcomer("this server"))
        )

    def readdress(self, controls: Controls, member: Newcomer, *, is_alone: bool, has_quorum: bool) -> Advice:
        text = "Give the server its old address, as its node-ip, and restart it."
        if not (is_alone or has_quorum):
            return join(text)
        steps = self.spread(controls, Survivor(member.label), "") if is_alone else self.rejoin(controls, member)
        return join(text, condition("Only if it must keep the new one"), steps)

    def add(self, controls: Controls) -> Advice:
        return join("Set up another server with 'server:' and the token. It adds itself.")

    def rejoin(self, controls: Controls, member: Newcomer) -> Advice:
        name = member.listed_name or member.name
        node = re.sub("-[0-9a-f]{8}$", "", name) if re.fullmatch(r"\w[\w.-]*", name, re.ASCII) else "NODE"
        # The server clears the annotation when the node is back with a new member name.
        annotation = f"etcd.{self._kind}.cattle.io/remove=true"
        return join(
            "Stop it:",
            on_files(controls.stop),
            "On a server that works, remove its member. The node keeps its pods and labels; delete the node instead "
            "only if its machine was reinstalled:",
            on_files(Command(*self._kubectl(controls), "annotate", "--overwrite", "node", node, annotation)),
            self._join(controls, "Then, on the stopped one"),
        )

    def spread(self, controls: Controls, survivor: Survivor, cluster: str) -> Advice:
        if survivor.is_damaged:
            return self._restore(controls, survivor.label, str(controls.data_dir), "--salvage")
        return self._reset(controls, survivor.label, "keeps its data and drops the other members")

    def restore(self, controls: Controls, file: str, cluster: str) -> Advice:
        return self._restore(controls, "one server", file)

    def _kubectl(self, controls: Controls) -> tuple[str, ...]:
        if self._kind == "k3s":
            return ("kubectl",)
        return str(controls.data_dir.parents[2] / "bin/kubectl"), "--kubeconfig=/etc/rancher/rke2/rke2.yaml"

    def _restore(self, controls: Controls, where: str, source: str, *flags: str) -> Advice:
        file, token = f"/root/{self.name_file('restore')}.db", str(controls.data_dir.parents[1] / "token")
        export = Command(PROGRAM, "export", source, file, *flags)
        effect = f"needs the token of that data. On a new machine, first copy the saved token to {token}"
        # Without the flag, a new server makes a random token, and overwrites the file with it.
        options = f' --cluster-reset-restore-path={file} --etcd-s3=false --token="$({Command("cat", token)})"'
        reset = self._reset(controls, "that server", effect, options)
        return join(f"Write the data as a snapshot on {where}:", on_files(export), reset)

    def _reset(self, controls: Controls, where: str, effect: str, options: str = "") -> Advice:
        """`options` is text for the shell, which is appended to the command."""
        root, config = controls.data_dir.parents[2], controls.config_file or self._config
        flags = [] if root == Path(f"/var/lib/rancher/{self._kind}") else ["--data-dir", str(root)]
        flags += ["--config", config] if controls.config_file else []
        reset = Command(self._kind, "server", "--cluster-reset", *flags)
        source = f" ({controls.join_source})" if controls.join_source else ""
        return join(
            "Stop all servers:",
            on_files(controls.stop),
            f"A reset fails while a server URL is set{source}. On {where}, remove any 'server:' from {config} and "
            f"{config}.d/. Then reset it, with the flags and variables of its unit except --server and "
            f"{self._kind.upper()}_URL. This {effect}:",
            on_files(f"{reset}{options}", self._start),
            self._join(controls, "When it serves, on each other server"),
        )

    def _join(self, controls: Controls, where: str) -> Advice:
        data_dir, config = controls.data_dir, controls.config_file or self._config
        kept = data_dir.with_name(f"etcd-before-{_core.now_stamp()}")
        move = f"{{ {Command('test', '!', '-e', str(data_dir))} || {Command('mv', str(data_dir), str(kept))}; }}"
        return join(
            f"{where}, make sure that it has the token and the URL of a working server, as 'server:' in {config} or "
            "as --server in its unit. Without the URL, the server begins an empty cluster. Move its data aside, and "
            "start it:",
            on_files(move, self._start),
        )
