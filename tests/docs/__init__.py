"""Tests that the documentation and the files in `deploy/` work."""
