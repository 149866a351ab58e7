"""Topology-aware placement, for Kueue and for gangs without it."""
