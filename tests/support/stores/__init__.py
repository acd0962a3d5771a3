"""Object stores, keys, and the files of repositories and of other tools."""
