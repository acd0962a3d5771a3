"""The parts of a drill. `dcos_etcd.drilling` puts them together."""
