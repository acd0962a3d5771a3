"""Tests of `dcos_etcd.testing` and of the pytest plugin."""
