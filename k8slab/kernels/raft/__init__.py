"""Compiled models of Raft elections and replication."""
