"""Kernels that search for plans: which nodes to keep, and which pods to move."""
