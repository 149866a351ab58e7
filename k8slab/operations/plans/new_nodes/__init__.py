"""Find the cheapest new nodes, and the drain that moves the pods to them."""
