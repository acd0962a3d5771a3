"""Runs etcd servers on 127.0.0.1, for a drill and for `dcos_etcd.testing`."""
