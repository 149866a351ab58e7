"""Builders, strategies and paths that several test files use."""
