"""Tests of verifying and reading snapshots."""
