"""The frames, metrics, text and plots of a run with a call graph."""
