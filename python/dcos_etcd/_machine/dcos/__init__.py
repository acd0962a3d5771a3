"""The paths, the start files and the list of masters of DC/OS."""
