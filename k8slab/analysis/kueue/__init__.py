"""The frames, metrics and report sections of a run with Kueue."""
