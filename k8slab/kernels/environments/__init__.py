"""Kernels of the Gymnasium environments."""
