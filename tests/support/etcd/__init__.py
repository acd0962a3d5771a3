"""Real etcd servers: their flags, clients, data and files."""
