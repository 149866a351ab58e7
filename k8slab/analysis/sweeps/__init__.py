"""Plots, tables and the report of a parameter sweep."""
