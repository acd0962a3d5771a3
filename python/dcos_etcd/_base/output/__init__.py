"""Formats keys, numbers and reports as text and as HTML."""
