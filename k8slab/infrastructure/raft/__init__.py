"""Adapters that let Raft members run in separate processes: a log on SQLite and a network on ZeroMQ."""
