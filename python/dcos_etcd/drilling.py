"""Tests whether a backup, or the recorded data of any point in time, can be restored, and installs an etcd for that."""

from dcos_etcd._commands.drill.api import drill, run_drill
from dcos_etcd._commands.drill.damage import mark_damaged, shows_damage
from dcos_etcd._commands.drill.leftovers import delete_leftovers
from dcos_etcd._commands.drill.runner import Drill
from dcos_etcd._commands.install_etcd import install_etcd

__all__ = ["drill", "install_etcd"]

drill_backup_and_store_result = drill  # a released name
