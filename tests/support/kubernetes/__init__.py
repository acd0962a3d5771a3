"""A real control plane, and stored and made-up objects of Kubernetes."""
