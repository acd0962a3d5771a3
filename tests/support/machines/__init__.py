"""Simulated machines with systemd, sshd and one etcd member each."""
