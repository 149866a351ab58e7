"""The horizontal, vertical and threshold autoscalers."""
