"""Turns the groups of changes that the core has found into sentences and commands."""
