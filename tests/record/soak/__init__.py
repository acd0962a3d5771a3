"""Records a cluster for a long time, while it fails and is restored. `make soak` runs it."""
