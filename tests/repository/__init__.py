"""Tests of repositories and object stores."""
