"""Replays under Kueue."""
