"""The results of a run with start delays."""
