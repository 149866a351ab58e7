"""Kernels that filter and score nodes and place pods."""
