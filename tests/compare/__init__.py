"""Tests of `compare` and `put_back`."""
