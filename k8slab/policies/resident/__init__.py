"""Compiled tables that follow a cluster state through changes of nodes and new classes of pods."""
