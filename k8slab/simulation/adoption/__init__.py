"""Turn the objects of a cluster dump into the inputs of a simulation.

`inputs.adopt` is the entry point. `workloads`, `quotas`, `horizontal` and `node_pools` each convert one group of kinds.
"""
