"""Kernels of job queues: capacity tests for gangs, reservations, and the compiled queue loop."""
