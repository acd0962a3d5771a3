"""Tests under real Docker Compose and in real StatefulSets."""
