"""Frames, metrics, plots and the report of jobs."""
