"""Flags and variables of etcd that make tests faster or more reliable."""

from __future__ import annotations

QUICK_START = ("--heartbeat-interval=20", "--election-timeout=100", "--backend-batch-interval=10ms", "--bcrypt-cost=4")
"""Flags with which a single member starts and checks passwords quickly. Several members would often lose their leader.

etcd 3.6 and later can write their storage version only after the first commit. If it is late, they wait four seconds.
"""

STABLE_LEADER = ("--heartbeat-interval=100", "--election-timeout=6000", "--bcrypt-cost=4")
"""Flags with which a member can hang for five seconds without an election, during which requests would fail.

The first election takes one second longer with them.
"""

GO_VARIABLES = {"GOGC": "400", "GOMAXPROCS": "1"}
"""Environment variables with which etcd and etcdctl need a third less CPU time, to start and while they are idle."""
