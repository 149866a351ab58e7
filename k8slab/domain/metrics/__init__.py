"""The definitions of metrics: their names, units and directions."""
