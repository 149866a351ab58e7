"""Kueue in replays."""
