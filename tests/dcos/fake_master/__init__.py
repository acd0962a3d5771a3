"""Tests of `dcos_etcd.dcos` with a fake DC/OS master in a temporary root directory."""
