"""Plots of a simulation run."""
