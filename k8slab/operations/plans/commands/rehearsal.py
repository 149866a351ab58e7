"""Simulate the steps of a plan in several orders of placement.

Kubernetes leaves it to chance in which order replacement pods reach the scheduler, and that order decides where they
go. So the steps are run on a fresh `SimulatedCluster` for each of several orders, and must do no harm in any of them.
Emptied nodes still count as domains of topology spread, as they do during a real drain.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from k8slab.experiments.progress import hidden_progress, progress_bar
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.commands.simulated_cluster import Harm, SimulatedCluster
from k8slab.operations.plans.commands.steps import LEAST_MINUTES, Drain, Step
from k8slab.operations.what_if.baseline import Baseline
from k8slab.operations.what_if.steady_state import SteadyState

# Finds further harm in the cluster that the steps leave.
Check = Callable[[SteadyState], list[Harm]]

_FEWEST_ORDERS: Final = 3
# Up to so many pods, there are also orders in which the pods of each node leave one at a time.
_SMALL_CLUSTER: Final = 2000
_SHUFFLED_ORDERS: Final = 4


class Rehearsal(NamedTuple):
    """The number of orders that were simulated, and the harm and the cluster at the end of the last one.

    disruptions, timeout_minutes : those of all orders together
    """

    orders: int
    harms: list[Harm]
    end: SteadyState
    disruptions: Disruptions
    timeout_minutes: int = LEAST_MINUTES


def rehearse(
    baseline: Baseline,
    steps: Sequence[Step],
    fail_on: Collection[str],
    check: Check = lambda end: [],
    at_least: int = 0,
) -> Rehearsal:
    """Simulate the steps in each order, until one does harm.

    fail_on  : as in `Settled`
    at_least : the fewest orders without shuffling. These are the orders of a what-if question
    """
    shuffled = _SHUFFLED_ORDERS if baseline.dump.count("Pod") <= _SMALL_CLUSTER else 0
    has_drain = any(isinstance(step, Drain) for step in steps)
    # One entry for each order: whether it shuffles the evictions of each node.
    orders = [False] * max(at_least, _FEWEST_ORDERS) + [True] * (shuffled if has_drain else 0)
    disruptions = Disruptions()
    minutes = LEAST_MINUTES
    with progress_bar("simulating the commands", len(orders), show=baseline.progress, announce=False) as bar:
        for order, shuffles in enumerate(orders):
            with hidden_progress():
                cluster = SimulatedCluster(baseline.for_commands(order), order, bar, shuffles=shuffles)
            for step in steps:
                step.simulate(cluster)
            end, harms, found = cluster.finish(fail_on)
            disruptions |= found
            minutes = max(minutes, cluster.timeout_minutes)
            harms = harms or check(end)
            if harms or order + 1 < len(orders):  # Only the end of a harmless rehearsal is read later.
                baseline.for_commands(order).release()
            if harms:
                break
            bar.advance()
    return Rehearsal(order + 1, harms, end, disruptions, minutes)
