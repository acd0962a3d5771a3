"""Tests whether a backup, or the recorded data of any moment, can be restored (`Repository.drill`)."""

from dcos_etcd._commands.drill.api import drill_backup_and_store_result, run_drill
from dcos_etcd._commands.drill.damage import mark_damaged, shows_damage
from dcos_etcd._commands.drill.leftovers import delete_leftovers
from dcos_etcd._commands.drill.runner import Drill
