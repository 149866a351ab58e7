"""Raft ablations and soak tests."""
