"""Read the objects of Kueue."""
