"""Rules of the horizontal, vertical and threshold autoscalers."""
