"""Checks the arguments of a call, and runs its task in the core."""
