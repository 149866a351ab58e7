"""NodeClaims in a scheduling snapshot. A claim has one host in each topology domain that its pods still allow.

A NodeClaim is a node to launch whose instance type and zone are still open. Filter plugins know only concrete nodes, so
the snapshot stands in for a claim with several nodes, called its hosts. A selector class is a set of pods that all
label selectors treat alike. A layout numbers the values of a topology key: `layout.slot` has each node's number, or 0
if the node does not count.

Until a claim has one zone, its pods count in all its possible zones for anti-affinity, and in none for affinity and
topology spread. Among equally good zones for a spread, k8slab takes the first, whereas Karpenter takes a random one.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.policies.plugins import Filter, InterPodAffinity, PodTopologySpread
from k8slab.policies.selection.counters import DomainCounter, Layout
from k8slab.policies.snapshot import NodeTrial, SchedulingSnapshot


class _Count(NamedTuple):
    """The pods that a hard spread constraint or a required affinity counts.

    key       : the topology key
    counter   : the number of matching pods in each domain
    layout    : has all values of `key`
    is_spread : True for a spread constraint, and False for an affinity
    """

    key: str
    counter: DomainCounter
    layout: Layout
    is_spread: bool


class ClaimHosts:
    """Counts pods on the hosts of claims, and chooses the values of topology keys, as upstream's Topology does."""

    def __init__(self, snapshot: SchedulingSnapshot, filters: Sequence[Filter]) -> None:
        self._snapshot = snapshot
        self._filters = filters

    def fix_topology_keys(self, pod: int, options: Mask, hosts: Ints) -> Mask:
        """Return the options with one value for the key of each spread constraint and of each unmatched affinity.

        That value is the first with the fewest matching pods. `hosts`, int64[G], has the host of each option.
        """
        if self._snapshot.placements is None or not options.any():
            return options
        for count in self._counts_read_by(int(self._snapshot.incoming.selector_class[pod])):
            # An affinity is unmatched if no pod matches it yet. Its first pod then chooses the domain.
            if count.key != HOSTNAME and (count.is_spread or not count.counter.counts.any()):
                slot_of_option = count.layout.slot[hosts]
                allowed_slots = slot_of_option[options]
                matching_pods = count.counter.counts[allowed_slots]
                emptiest_slot = allowed_slots[matching_pods.argmin()]
                options = options & (slot_of_option == emptiest_slot)
        return options

    def assume(self, pod: int, hosts: Ints) -> None:
        """Add a pod to a node, or to all hosts of a claim. The pod gets its unbound volumes on the first host.

        If the hosts differ in a topology key, the pod counts in all of these domains for anti-affinity, and in none
        for affinity and spread.
        """
        snapshot = self._snapshot
        # Adding the pod to each host counts it once per host. That is right for anti-affinity only, so the counts for
        # affinity and spread are computed beforehand and written back at the end.
        corrected = self._after_adding(pod, hosts) if len(hosts) > 1 and snapshot.placements is not None else {}
        snapshot.assume(pod, int(hosts[0]))
        for host in hosts[1:].tolist():
            NodeTrial(snapshot, host).add(snapshot.incoming, pod)
        for counter, counts in corrected.items():
            counter.counts[:] = counts

    def _after_adding(self, pod: int, hosts: Ints) -> dict[DomainCounter, Ints]:
        """Return the counts that the counters of affinity and spread must have once a pod is on a claim."""
        pod_class = int(self._snapshot.incoming.selector_class[pod])
        result = {}
        for count in self._counts_of_class[pod_class]:
            counter = count.counter
            counts = counter.counts.copy()
            # The pod counts only if its domain is certain. It then counts once in each slot of its hosts.
            is_certain = count.key == HOSTNAME or len(np.unique(count.layout.slot[hosts])) == 1
            if is_certain:
                slots = counter.layout.slot[hosts]
                counted_slots = np.unique(slots[slots > 0])
                # `gain` is what one pod of a selector class adds to the count.
                counts[counted_slots] += counter.gain.get(pod_class, 0)
            result[counter] = counts
        return result

    @cached_property
    def _counts_of_class(self) -> defaultdict[int, list[_Count]]:
        """By selector class, the counts that its pods change and that a pod to schedule reads."""
        # Several classes can read the same counter, which must be listed only once.
        by_counter: dict[DomainCounter, _Count] = {}
        for reader in self._snapshot.incoming_classes:
            for count in self._counts_read_by(reader):
                by_counter[count.counter] = count
        by_class = defaultdict(list)
        for count in by_counter.values():
            # `trial_gain` has the selector classes whose pods the counter counts.
            for pod_class in count.counter.trial_gain:
                by_class[pod_class].append(count)
        return by_class

    def _counts_read_by(self, pod_class: int) -> Iterator[_Count]:
        """Yield the counts of the spread constraints of a selector class, and then the counts of its affinity."""
        snapshot = self._snapshot
        for plugin in self._filters:
            if isinstance(plugin, PodTopologySpread):
                for spread in plugin.class_state(snapshot, pod_class).hard:
                    yield _Count(spread.constraint.topology_key, spread.counter, spread.layout, is_spread=True)
        keys = dict.fromkeys(term.topology_key for term in snapshot.selector_classes.spec(pod_class).affinity)
        for plugin in self._filters:
            if isinstance(plugin, InterPodAffinity):
                for key, term in zip(keys, plugin.class_state(snapshot, pod_class).affinity, strict=True):
                    yield _Count(key, term.counter, term.layout, is_spread=False)
