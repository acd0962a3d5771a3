"""Turns the command line and the variables into flags."""
