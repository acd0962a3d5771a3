"""Tests on real clusters of kubeadm."""
