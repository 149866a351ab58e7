"""The options of `k8slab what-if` that ask for a plan."""
