"""Frames and plots of node counts, node cost and backtests."""
