"""Kernels for the simulation event loop and for fast-forwarding."""
