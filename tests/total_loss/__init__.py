"""Tests of the runbook "All hosts are gone": `make test-total-loss`."""
