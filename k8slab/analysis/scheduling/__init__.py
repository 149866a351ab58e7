"""Plots and the report of placements and policy comparisons."""
