"""Tables of instance types and their prices."""
