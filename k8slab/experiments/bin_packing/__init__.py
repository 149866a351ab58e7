"""Offline bin packing, and bounds on what any placement can achieve."""
