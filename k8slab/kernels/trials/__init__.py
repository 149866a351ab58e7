"""Kernels for tables that follow a cluster state, and for trial placement on them."""
