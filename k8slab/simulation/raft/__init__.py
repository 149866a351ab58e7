"""Simulated Raft clusters and the replicated store of a simulation."""
