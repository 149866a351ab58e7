"""What an allocation function needs to plan by node, as the built-in ones do.

The modules in `k8slab.application.jobs.baselines` import nothing else from k8slab. To start a policy of your own, copy
one of them, such as ``themis.py``, and pass ``QueuePolicy(when_blocked="skip", allocate=Themis())`` with your copy.

A `Division` grants jobs room on the nodes in order of precedence, and a `Profile` holds reservations over time.
`Capacity.follow` makes the starts of an answer keep to a profile. Jobs are given by `ActiveJob.number` where that is
faster, and nodes by their rows. Times are integer nanoseconds, and `NEVER` is later than all of them.

A class whose answers mostly repeat the running jobs can also define ``__k8slab_revise__(self, jobs, capacity)``. A run
then calls this method instead of ``__call__``, unless the object is wrapped or its class only inherits the method.
`jobs` maps numbers to jobs, in the queue's order. A job that the result omits stays as it is, and a size of 0 stops it.
"""

from k8slab.application.jobs.active_job import ActiveJob
from k8slab.application.jobs.allocating.allocation_capacity import Capacity, NodeCapacity
from k8slab.application.jobs.allocating.amounts import dominant_share, nodes_for, request, total, usual_size
from k8slab.application.jobs.allocating.bids import Bid
from k8slab.application.jobs.allocating.division import Division
from k8slab.application.jobs.allocating.reservations import Demand, Profile, Reservation, Room
from k8slab.application.jobs.queued_job import QueuedJob
from k8slab.domain.cluster.columns import NEVER
from k8slab.units import duration_ns

__all__ = [
    "NEVER",
    "ActiveJob",
    "Bid",
    "Capacity",
    "Demand",
    "Division",
    "NodeCapacity",
    "Profile",
    "QueuedJob",
    "Reservation",
    "Room",
    "dominant_share",
    "duration_ns",
    "nodes_for",
    "request",
    "total",
    "usual_size",
]
