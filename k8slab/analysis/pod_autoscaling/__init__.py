"""The recommendations of vertical autoscalers."""
