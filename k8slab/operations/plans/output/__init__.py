"""The plot and the report of a plan."""
