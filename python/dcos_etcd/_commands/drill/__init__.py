"""Restores a backup on real servers, and judges the result. `api` puts the parts together."""
