"""Autoscaler backtests and the analysis of removable nodes."""
