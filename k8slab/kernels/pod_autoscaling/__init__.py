"""Kernels for pod usage and for horizontal and vertical autoscaling."""
