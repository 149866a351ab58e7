"""Simulations, their results and scenario files."""
