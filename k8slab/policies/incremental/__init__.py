"""Placement on a cluster state that changes between decisions."""
