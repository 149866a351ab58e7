"""A scheduler for a running Kubernetes cluster.

`feed` lists and watches objects in threads. One thread, in `loop`, applies the changes to a cache, places the pods that
`queue` says are due, and passes the decisions to `bindings` and `preemptions`, whose requests `binder` sends.
`scheduler` compiles the kernels with `warm_up`, and then runs that loop while `election` holds the Lease.
"""
