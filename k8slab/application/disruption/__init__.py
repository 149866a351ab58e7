"""Evictions, drains, disruption budgets and the descheduler."""
