"""Replication of orchestrator commands through Raft."""
