"""Constants and array bundles for Karpenter's scheduling simulation. This module does not import numba.

A claim (NodeClaim) is a node that the simulation proposes to launch. An upcoming node has been launched but is not
ready yet. A class is a group of pods with equal requests and node constraints. R is the number of resources.

The resident tables are `kernels.trials.tables.Tables`, which count pods for affinity and topology spread. A host is a
node of these tables, and a layout maps each host to its value of a topology key.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels.arrays import Ints, Mask

# Why a pod needs a node. A PENDING pod may stay unplaced. A DRAINING pod (on a node that is being deleted) and a MOVING
# pod (on a candidate) must be placed, and a MOVING pod must not rely on an upcoming node.
PENDING, DRAINING, MOVING = range(3)
# Failure codes of a simulation. A result of 0 or more is the number of NodeClaims.
UNSCHEDULABLE, CLAIM_LIMIT, UPCOMING = -1, -2, -3
# Outcomes of single-node consolidation for one candidate.
UNTRIED, DELETE, REPLACE, NO_CAPACITY, MULTIPLE_CLAIMS, NEEDS_UPCOMING, TOO_EXPENSIVE = range(7)
# In `TopologyHosts.value`: the layout gives each node a value of its own, as the hostname does.
OWN_VALUE = -1
# The candidates of single-node consolidation share a list of up to this many fitting nodes for each class.
LISTED_FITS = 16


class ClaimPods(NamedTuple):
    """P pods in C classes.

    role      : int8[P]      PENDING, DRAINING or MOVING, which determines whether the pod must be placed
    pod_class : int32[P]
    request   : int64[C, R]
    sort_key  : int64[P]     distinct keys that define the scheduling order
    """

    role: npt.NDArray[np.int8]
    pod_class: npt.NDArray[np.int32]
    request: Ints
    sort_key: Ints


class ClaimNodes(NamedTuple):
    """M nodes in search order: existing nodes first, and upcoming nodes from index `ready` on.

    row      : int64[M]          row in `free`; for existing nodes also the column in `on_node`
    ready    : int               number of existing nodes
    upcoming : int64[M - ready]  launch option of each upcoming node
    is_open  : bool[M]           whether the node is schedulable
    free     : int64[F, R]       valid for schedulable nodes. A simulation changes and then restores it
    on_node  : bool[C, >= N]     whether the class passes the static filters of an existing node
    on_new   : bool[C, G]        the same for each launch option
    start    : int64[C]          at most `ready`; no schedulable node before this position fits the class
    """

    row: Ints
    ready: int
    upcoming: Ints
    is_open: Mask
    free: Ints
    on_node: Mask
    on_new: Mask
    start: Ints


class LaunchOptions(NamedTuple):
    """G launch options, each an instance type in a node pool. The K pools are in order of precedence.

    on_option  : bool[C, G]   whether the class may use the option and the option can be launched now
    available  : int64[G, R]  free capacity of an empty node
    capacity   : int64[G, R]  amount that counts against the pool's limits
    pool       : int64[G]
    price      : float64[G]   per hour
    remaining  : int64[K, R]  unused part of each pool's limits
    label      : int64[V, G]  the code of each option's value of the V labels that have `minValues`, or -1
    min_values : int64[K, V]  how many values of each label a claim of each pool must keep
    """

    on_option: Mask
    available: Ints
    capacity: Ints
    pool: Ints
    price: npt.NDArray[np.float64]
    remaining: Ints
    label: Ints
    min_values: Ints


class RelaxationSteps(NamedTuple):
    """The relaxation steps of K kinds of pods. The first step has all preferences, and each later one drops one.

    A step has one or more variants of the pod spec, and a node must satisfy all of them.

    pod_class     : int64[P]      each pod's class in the resident tables, as which it counts for other pods
    kind          : int64[P]
    first_step    : int64[K + 1]  the steps of kind k are first_step[k] to first_step[k + 1], exclusive
    retry         : bool[K]       whether to retry an unplaced pod, because other placements can make it feasible
    first_variant : int64[S + 1]  the same offsets for the variants of each step
    variant_class : int64[V]      each variant's class in the resident tables
    requirement   : int64[S]      the node labels and taints that each step requires, as a row of the next two arrays
    on_node       : bool[L, M]
    on_option     : bool[L, G]
    """

    pod_class: Ints
    kind: Ints
    first_step: Ints
    retry: Mask
    first_variant: Ints
    variant_class: Ints
    requirement: Ints
    on_node: Mask
    on_option: Mask


class TopologyHosts(NamedTuple):
    """The node rows of the resident tables on which pods are counted, in D topology domains.

    of_node : int64[M]     host of each node in `ClaimNodes`
    empty   : int64[D]     a host in each domain that stays empty
    new     : int64[., D]  the hosts in each domain for the claims that may be launched in it
    domain  : int64[G]     domain of each option
    value   : int64[L, D]  the code of each domain's value of the topology key of each layout, or OWN_VALUE
    """

    of_node: Ints
    empty: Ints
    new: Ints
    domain: Ints
    value: Ints
