"""Kueue in replays and in what-if questions."""
