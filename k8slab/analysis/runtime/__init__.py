"""Frames, plots and the report of a simulation run."""
