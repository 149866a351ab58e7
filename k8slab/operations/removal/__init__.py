"""Which nodes of a dump can be removed, and which pods block their drain."""
