"""Faults of servers, stores, disks and processes."""
