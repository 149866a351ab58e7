"""The simulation of single requests through a graph of services.

`records` defines the state, and `events.advance` is the loop. Read them first. The other modules have one part each:

    calls    : the life of a call, from its sending to its reply, timeout or retry
    cpu      : how the calls of a replica share its CPU, its quota, and how replicas share a node
    choices  : the random draws, the arrivals of requests, and the balancers
    ordering : the heaps and the timers
    changes  : what the cluster does to replicas and nodes

The cost of an event does not depend on the backlog, for three reasons:

- A replica has a virtual clock: the CPU time that each of its running calls has got. A call ends at a fixed reading of
  that clock, so a change of speed touches none of the calls.
- A service has one timeout, so its calls expire in the order in which they were sent, and need only one timer.
- A CPU quota needs no ticks. A replica has an event only when its quota runs out, and when it is refilled after that.

`test_kernel_matches_reference` compares all of this with a simple implementation.
"""
