"""Finds out how etcd is set up on this machine. Files are only read, never run."""
