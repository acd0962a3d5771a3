"""Tests of the runbook "All hosts are gone"."""
