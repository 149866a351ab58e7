"""GPU nodes, pods and placements."""
