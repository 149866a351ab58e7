"""Kueue in what-if questions."""
