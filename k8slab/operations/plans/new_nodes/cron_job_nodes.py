"""Choose the spare nodes that keep room for the CronJobs after a move to new nodes."""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.notices import Notice
from k8slab.operations.plans.commands.rehearsal import Rehearsal
from k8slab.operations.plans.cron_jobs import CronJobs, named
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.new_nodes.spare_nodes import NodeKind, within_limits
from k8slab.operations.plans.settled import Settled
from k8slab.units import counted

# The scheduler also puts other pods on a spare node, so each attempt counts on a smaller share of it.
_SHARES: Final = (1, 1 / 2, 1 / 4)


class Simulated(NamedTuple):
    """The simulations of the commands, and by CronJob the most pods that have lost their room in one of them."""

    rehearsal: Rehearsal
    missing: Counter[str]


class NodesForRuns(NamedTuple):
    """The further spare nodes, the simulations with them, and what the plan says about the CronJobs."""

    nodes: list[NodeKind]
    rehearsal: Rehearsal
    notices: list[Notice]
    given_up: list[Notice]


class _Hosts(NamedTuple):
    """The kind of node that holds a run at the lowest price, and the pods that each kind holds, int64[K]."""

    kind: int
    capacity: Ints


class CronJobRoom:
    """The kinds of new nodes that suit the CronJobs of a cluster.

    price : float64[K]  the price of each kind of `offers`
    """

    def __init__(self, cluster: Settled, offers: Offers, price: Floats) -> None:
        self.cron_jobs = CronJobs(cluster)
        # For each attempt, by CronJob that some kind suits.
        self._attempts: list[dict[str, _Hosts]] = []
        if not self.cron_jobs.needed:
            return
        nodes = offers.nodes(np.arange(len(price)), with_headroom=False)
        for share in _SHARES:
            hosts = {}
            for name, on_all_nodes in self.cron_jobs.capacity(nodes, share).items():
                capacity = on_all_nodes[: len(price)]
                suitable = np.flatnonzero(capacity)
                if len(suitable):
                    total = price[suitable] * np.ceil(self.cron_jobs.needed[name] / capacity[suitable])
                    hosts[name] = _Hosts(int(suitable[total.argmin()]), capacity)
            # If no kind is large enough for the smaller share, the choice of the last attempt remains.
            self._attempts.append({**self._attempts[-1], **hosts} if self._attempts else hosts)

    @property
    def kinds(self) -> Ints:
        """The kinds that `spare_nodes` may add."""
        return np.array([item.kind for hosts in self._attempts for item in hosts.values()], dtype=np.int64)

    def spare_nodes(
        self,
        spare: list[NodeKind],
        first: Simulated,
        kinds: Mapping[int, NodeKind],
        simulate: Callable[[list[NodeKind]], Simulated],
    ) -> NodesForRuns:
        """Return the nodes to add to `spare`. `first` is the result of `simulate` without them."""
        cron_jobs = self.cron_jobs
        lacking = cron_jobs.required(first.missing)
        best = first
        added: list[NodeKind] = []
        tried = [added]
        # Each attempt replaces the nodes of the earlier ones. It is kept if it does no harm and serves more CronJobs.
        for hosts in self._attempts:
            remaining = cron_jobs.required(best.missing)
            more = within_limits((kinds[kind] for kind in _cover(lacking, hosts)), spare)
            if more in tried or not hosts.keys() & remaining.keys():
                continue
            tried.append(more)
            other = simulate([*spare, *more])
            if not other.rehearsal.harms and len(cron_jobs.required(other.missing)) < len(remaining):
                best = other
                added = more
        notices = cron_jobs.caveats()
        if added:
            served = sorted(lacking.keys() - best.missing.keys())
            message = f"The plan has {counted(len(added), 'spare node')} for the next run of {named(served)}."
            notices.append(Notice("nodes-for-cron-jobs", message, len(added)))
        return NodesForRuns(added, best.rehearsal, notices, cron_jobs.given_up(best.missing))


def _cover(missing: Counter[str], hosts: Mapping[str, _Hosts]) -> list[int]:
    """Return the kinds of nodes that hold the missing pods of any one CronJob. Those that suit few kinds go first."""
    chosen: list[int] = []
    for name in sorted(missing.keys() & hosts.keys(), key=lambda name: (hosts[name].capacity.astype(bool).sum(), name)):
        kind, capacity = hosts[name]
        while capacity[chosen].sum() < missing[name]:
            chosen.append(kind)
    return chosen
