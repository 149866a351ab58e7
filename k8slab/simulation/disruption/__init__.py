"""Drains, evictions and descheduling in a simulation."""
