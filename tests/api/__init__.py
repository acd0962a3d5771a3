"""Tests of what all functions of the Python package share: arguments, results, progress and threads."""
