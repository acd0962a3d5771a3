"""Backs up, reads and restores, and tests each result for truth."""

import os

import dcos_etcd

endpoints = [os.environ["ENDPOINT"]]
if report := dcos_etcd.backup("a.tar.gz", endpoints=endpoints):
    print("saved revision", report.manifest.revision)
if dcos_etcd.verify("a.tar.gz"):
    print("verified")
with dcos_etcd.open("a.tar.gz") as snapshot:
    print(len(snapshot), snapshot["/app/name"].value, "/app/missing" in snapshot)
print("changed" if dcos_etcd.compare("a.tar.gz", "a.tar.gz") else "unchanged")
if dcos_etcd.restore("a.tar.gz", data_dir="new.etcd"):
    print("restored")
try:
    dcos_etcd.verify("missing.db")
except FileNotFoundError:
    print("missing")
