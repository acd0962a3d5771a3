"""Tests of the recorder, and of restoring what it has recorded."""
