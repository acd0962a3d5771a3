"""Tests of the module for Python 3.6 in `client/`."""
