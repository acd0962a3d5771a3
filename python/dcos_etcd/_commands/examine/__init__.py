"""Collects the evidence on the machines of a cluster, and writes the steps of `judge` as findings.

`local` examines this machine, and `cluster` all of them through their agents.
"""
