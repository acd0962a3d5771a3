"""Tests of reading a member's data directory."""
