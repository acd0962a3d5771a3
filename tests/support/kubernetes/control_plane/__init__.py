"""A real Kubernetes control plane on 127.0.0.1, and sample objects for it. No container runs."""

from support.kubernetes.control_plane.plane import ControlPlane, find_program
from support.kubernetes.control_plane.samples import fill, fill_namespace

__all__ = ["ControlPlane", "fill", "fill_namespace", "find_program"]
