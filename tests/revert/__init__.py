"""Tests of `revert` for plain keys."""
