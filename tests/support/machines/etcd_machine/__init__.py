"""Stand-ins for systemd and the kubelet, and the files that they read on a simulated machine."""
