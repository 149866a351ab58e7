"""The explorer: an interactive view of nodes over time. Python prepares the data, and `static/` draws it."""
