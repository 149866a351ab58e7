"""Explanations of a simulation run: where each pod ran, why it waited, and why nodes and replicas came and went."""
