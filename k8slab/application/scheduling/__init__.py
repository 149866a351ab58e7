"""Schedulers, the scheduling queue and preemption."""
