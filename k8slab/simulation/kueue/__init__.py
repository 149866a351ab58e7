"""Kueue as a part of a simulation."""
