"""Tests under real Docker Compose and in real StatefulSets. `make test-containers` runs them."""
