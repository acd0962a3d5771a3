"""The plugins of pytest that `tests/conftest.py` loads."""
