"""Trial placement: whether pods would fit if nodes or other pods were added or removed."""
