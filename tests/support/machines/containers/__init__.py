"""etcd in real containers: under Docker Compose, and in StatefulSets."""
