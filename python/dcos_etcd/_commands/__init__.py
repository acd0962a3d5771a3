"""The functions of the API, one module or package for each command."""
