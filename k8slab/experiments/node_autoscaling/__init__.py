"""Autoscaler backtests."""
