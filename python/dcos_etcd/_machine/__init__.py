"""What runs on this machine, and whether it may be touched now. DC/OS is one case of it."""
