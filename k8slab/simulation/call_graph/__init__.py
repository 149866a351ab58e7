"""Users' requests through a graph of services, and their coupling with the cluster.

    settings    : `CallGraph`, which holds and checks the user's arguments. `rates` and `replies` read some of them
    topology    : the services, the routes between them and the kinds of request, as numbers
    workloads   : the workloads and the zones that a graph names, and what it does not combine with
    engine      : the arrays of `kernels/call_graph/`, which simulates the calls
    replay      : what happened to the replicas and their nodes, read from the journal
    driver      : the controller that joins the two, and `results`, which it collects
    cpu_samples : the CPU time of the calls, as the usage of their pods

The requests run behind the cluster. At each scrape of the metrics server, before any other controller, the driver
simulates the 15 s that have just passed, and replays each change of the cluster at its exact time. That is exact
because the cluster learns of requests only through scrapes.
"""
