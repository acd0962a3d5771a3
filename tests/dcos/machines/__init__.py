"""Tests of `dcos_etcd.dcos` on a test bed of simulated DC/OS masters with real etcd servers."""
