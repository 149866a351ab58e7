"""The notes, plots and reports of placements and comparisons."""
