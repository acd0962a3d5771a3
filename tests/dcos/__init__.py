"""Tests of `dcos_etcd.dcos`."""
