"""Reads, generates and runs the pages of the documentation."""
