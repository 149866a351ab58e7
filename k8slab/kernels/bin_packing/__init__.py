"""Kernels for offline vector bin packing."""
