"""Plays accidents on a real control plane, runs `revert`, and compares the cluster with its state before."""
