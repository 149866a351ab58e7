"""Placements, policy comparisons, explanations and what-if analyses."""
