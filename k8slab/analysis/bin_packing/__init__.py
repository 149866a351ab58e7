"""Plots of offline bin packing."""
