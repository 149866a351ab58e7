"""Plans for a cluster dump: which nodes can go, which new nodes are cheapest, and which pods to move for another."""
