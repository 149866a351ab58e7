"""Frames, plots and animations of Raft runs and of the simulated store."""
