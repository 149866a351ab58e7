"""Replays of a trace under several queue policies."""
