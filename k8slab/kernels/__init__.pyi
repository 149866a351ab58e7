# The exports of this module. `k8slab._lazy` reads this file, and imports each name on first use.

from k8slab.kernels.jobs import capacity as capacity
from k8slab.kernels.jobs import reservations as reservations
from k8slab.kernels.jobs import turns as turns
from k8slab.kernels.jobs import victims as victims
from k8slab.kernels.node_autoscaling import cluster_snapshot as cluster_snapshot
from k8slab.kernels.node_autoscaling import disruption as disruption
from k8slab.kernels.node_autoscaling import node_claims as node_claims
from k8slab.kernels.node_autoscaling import node_claims_inputs as node_claims_inputs
from k8slab.kernels.node_autoscaling import repacking as repacking
from k8slab.kernels.node_autoscaling import scale_down as scale_down
from k8slab.kernels.overcommit import headroom as headroom
from k8slab.kernels.runtime import fast_forward as fast_forward
from k8slab.kernels.runtime import keyed_random as keyed_random
from k8slab.kernels.runtime import pod_events as pod_events
from k8slab.kernels.runtime import preemptors as preemptors
from k8slab.kernels.runtime import timers as timers
from k8slab.kernels.scheduling import preemption as preemption
from k8slab.kernels.scheduling import score_index as score_index
