"""Keeps topology spread and pod affinity correct while Karpenter puts pods on nodes whose zone is still open.

A NodeClaim is a node to launch. It has several options, each an instance type in a zone, and its pods narrow them down.
Filter plugins know only concrete nodes, so the scheduling snapshot stands in for a claim with one node in each topology
domain that is still possible. These nodes are the claim's hosts.

Until a claim has one zone, its pods count in all its possible zones for anti-affinity, and in none for affinity and
topology spread. Among equally good zones for a spread, k8slab takes the first, whereas Karpenter takes a random one.

A selector class is a set of pods that all label selectors treat alike. A layout numbers the domains of a topology key:
`layout.slot` has the number of each node's domain, or 0 if the node does not count. A counter has the number of
matching pods in each slot of its own layout.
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

    key         : the topology key
    counter     : the number of matching pods in each domain. Its layout may leave out nodes that the constraint ignores
    all_domains : the layout of all nodes that have the key. It gives a domain the same slot as the counter's layout
    is_spread   : True for a spread constraint, and False for an affinity
    """

    key: str
    counter: DomainCounter
    all_domains: Layout
    is_spread: bool


class ClaimHosts:
    """Counts pods on the hosts of claims, and chooses the values of topology keys, as Karpenter's Topology does."""

    def __init__(self, snapshot: SchedulingSnapshot, filters: Sequence[Filter]) -> None:
        self._snapshot = snapshot
        self._filters = filters

    def fix_topology_keys(self, pod: int, options: Mask, hosts: Ints) -> Mask:
        """Narrow a claim's options down to one domain for each constraint that needs to know the pod's domain.

        That is each spread constraint, and each affinity that no pod matches yet. The domain is the first with the
        fewest matching pods. The result replaces `options`.

        options : bool[G]   which of all G options are still possible
        hosts   : int64[G]  the host that stands for each option
        """
        has_inter_pod_constraints = self._snapshot.placements is not None
        if not has_inter_pod_constraints or not options.any():
            return options
        for count in self._counts_read_by(int(self._snapshot.incoming.selector_class[pod])):
            pods_by_slot = count.counter.counts
            # The hostname needs no choice, because a claim becomes one node.
            if count.key != HOSTNAME and (count.is_spread or not pods_by_slot.any()):
                slot_of_option = count.all_domains.slot[hosts]
                possible_slots = slot_of_option[options]
                emptiest_slot = possible_slots[pods_by_slot[possible_slots].argmin()]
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
        needs_correction = len(hosts) > 1 and snapshot.placements is not None
        correct_counts = self._counts_after_adding(pod, hosts) if needs_correction else {}
        snapshot.assume(pod, int(hosts[0]))
        # The snapshot records one node for each pod. A trial that is never undone charges the pod to a further host.
        for host in hosts[1:].tolist():
            NodeTrial(snapshot, host).add(snapshot.incoming, pod)
        for counter, counts in correct_counts.items():
            counter.counts[:] = counts

    def _counts_after_adding(self, pod: int, hosts: Ints) -> dict[DomainCounter, Ints]:
        """Return the counts that the counters of affinity and spread must have once a pod is on a claim."""
        pod_class = int(self._snapshot.incoming.selector_class[pod])
        result = {}
        for count in self._counts_changed_by[pod_class]:
            counter = count.counter
            counts = counter.counts.copy()
            # The pod counts only if its domain is certain: all hosts are in one domain, or the domain is the node
            # itself. It then counts once in each slot of its hosts, of which there are several only for the hostname.
            is_certain = count.key == HOSTNAME or len(np.unique(count.all_domains.slot[hosts])) == 1
            if is_certain:
                slots = counter.layout.slot[hosts]
                counted_slots = np.unique(slots[slots > 0])
                # `gain` is what one pod of a selector class adds to the count.
                counts[counted_slots] += counter.gain.get(pod_class, 0)
            result[counter] = counts
        return result

    @cached_property
    def _counts_changed_by(self) -> defaultdict[int, list[_Count]]:
        """By selector class, the counts that its pods change and that a pod to schedule reads."""
        # Several classes can read the same counter, which must be listed only once.
        by_counter: dict[DomainCounter, _Count] = {}
        for reading_class in self._snapshot.incoming_classes:
            for count in self._counts_read_by(reading_class):
                by_counter[count.counter] = count
        by_class = defaultdict(list)
        for count in by_counter.values():
            # The keys of `trial_gain` are the selector classes whose pods change the counter when a trial adds them.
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
        # The plugin keeps one affinity term for each distinct topology key, in the order of the spec.
        keys = dict.fromkeys(term.topology_key for term in snapshot.selector_classes.spec(pod_class).affinity)
        for plugin in self._filters:
            if isinstance(plugin, InterPodAffinity):
                for key, term in zip(keys, plugin.class_state(snapshot, pod_class).affinity, strict=True):
                    yield _Count(key, term.counter, term.layout, is_spread=False)
