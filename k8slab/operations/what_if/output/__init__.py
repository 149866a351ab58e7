"""The plot and the report of what-if answers."""
