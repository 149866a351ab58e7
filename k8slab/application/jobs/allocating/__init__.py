"""Queues with an allocation function, which sets the size and the nodes of every job."""
