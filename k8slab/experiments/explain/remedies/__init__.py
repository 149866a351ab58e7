"""Remedies for waiting: changes that are chosen from the causes of a run, and tested by repeating it."""
