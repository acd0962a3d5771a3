"""The commands. Each module has the name that the user types."""
