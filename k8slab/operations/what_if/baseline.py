"""The cluster of a dump without a change, which all questions about it share.

An adoption is a dump that has been converted to the inputs of a simulation. To settle is to simulate until nothing
moves any more (see `steady_state`). Kubernetes leaves the order of placement to chance, so a change is simulated in
several numbered orders, starting with order 0.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.report import Report
from k8slab.experiments import manifest
from k8slab.experiments.progress import progress_bar
from k8slab.operations.kueue.gating import Scope
from k8slab.operations.what_if.change import Change, select_nodes
from k8slab.operations.what_if.forks import Forks
from k8slab.operations.what_if.pool_limits import limits_by_pool
from k8slab.operations.what_if.steady_state import FOREVER, SteadyState, run_to_steady_state, start_run
from k8slab.policies import Policy
from k8slab.policies.plugins.image_locality import image_index
from k8slab.policies.selection.specs import index_owners
from k8slab.policies.versions import version_reason
from k8slab.simulation.adoption.inputs import Adoption, adopt
from k8slab.simulation.disruption.descheduling import Descheduler
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.karpenter import Karpenter

_MAX_ORDERS: Final = 12
# Limits the time for further orders to that of one question about a cluster of this many pods.
_PODS_IN_ALL_ORDERS: Final = 500


def adopt_for_steady_state(
    dump: Dump,
    earlier: Adoption | None = None,
    progress: Callable[[float], None] = lambda share: None,
    *,
    descheduler: bool = False,
    node_autoscaler: bool = False,
    catalogue: InstanceCatalogue | None = None,
) -> Adoption:
    """Convert a dump for a simulation in which no pod autoscaler acts and no Job ends.

    descheduler : whether one cycle of the dump's descheduler policy runs at the start
    node_autoscaler : whether the dump's Karpenter or cluster-autoscaler acts, with the types of `catalogue`
    """
    return adopt(
        dump,
        job_duration=FOREVER,
        pod_autoscalers=False,
        node_pools=node_autoscaler,
        catalogue=catalogue,
        job_deadlines=False,
        descheduler=descheduler,
        earlier=earlier,
        progress=progress,
    )


@dataclass(frozen=True)
class Baseline:
    """The cluster without a change, and the settings of its simulations.

    report        : the notices about the dump itself, which do not count against a change
    steady_states : by order of placement, the runs so far. All questions share them
    """

    dump: Dump
    adoption: Adoption
    report: Report
    policy: Policy
    seed: int
    progress: bool
    steady_states: dict[int, SteadyState]

    def steady_state(self, order: int = 0) -> SteadyState:
        """Return the state in which the cluster comes to rest."""
        if order not in self.steady_states:
            self.steady_states[order] = self.settle(Change(), self.dump, self.adoption, order)
        return self.steady_states[order]

    def for_commands(self, order: int) -> Baseline:
        """Return the cluster on which a plan's drains act. With new requests, rollouts have first moved its pods."""
        return self

    def release(self) -> None:
        """Declare that nothing reads the last result of `settle` any more, so that a subclass can reuse its run."""

    def prepare(self) -> None:
        """Settle the cluster, and build the indexes of its objects that all questions share."""
        self.steady_state()
        cluster = self.adoption.cluster
        cluster.content_hash()
        Scope(self.dump).has_default_queue("")  # The first call reads the LocalQueues of all namespaces.
        image_index(cluster.images.values)
        index_owners(cluster.objects)

    def order_count(self, changed_pods: int) -> int:
        """Return in how many orders of placement a change to so many pods is simulated."""
        size = changed_pods + self.dump.count("Pod")
        return max(min(_MAX_ORDERS, _PODS_IN_ALL_ORDERS // max(size, 1)), 1)

    def settle(
        self, change: Change, dump: Dump, adoption: Adoption, order: int = 0, *, skip_blocked: bool = False
    ) -> SteadyState:
        """Simulate a dump that has the edits of a change, with the drains and outages of that change."""
        with self.settled(change, dump, adoption, Forks(), order, skip_blocked=skip_blocked) as steady:
            return steady

    @contextmanager
    def settled(
        self, change: Change, dump: Dump, adoption: Adoption, forks: Forks, order: int, *, skip_blocked: bool = False
    ) -> Iterator[SteadyState]:
        """Like `settle`, but on a run of `forks`, which takes it back after the block."""
        nodes = select_nodes(change.drain, self.dump, dump)
        # One list of nodes for each drain command.
        drains = [nodes] if nodes and not change.one_by_one else [[node] for node in nodes]
        lost = change.lost_nodes(self.dump, dump)
        unattached = {driver.name for driver in dump.of("CSIDriver") if driver.spec.get("attachRequired") is False}
        label = "simulating the cluster as it is" if change.is_empty else "simulating the change"
        # The stack keeps the run lent during the caller's block, although the progress bar ends before that block.
        with ExitStack() as stack:
            with progress_bar(label, 2 + len(drains), show=self.progress, announce=False) as bar:
                build = partial(
                    start_run,
                    adoption,
                    self.policy,
                    self.seed,
                    bar,
                    order=order,
                    unattached_drivers=unattached,
                    # Manifests and restarts must take effect before a drain. Other changes begin before an autoscaler
                    # acts.
                    at_once=bool(node_autoscaler_name(adoption)) and change.apply is None and not change.restart,
                )
                steady = run_to_steady_state(
                    stack.enter_context(forks.lend(order, build)),
                    bar,
                    drains=() if change.is_empty else drains,
                    lost=lost,
                    uncordon=change.uncordon,
                    skip_blocked=skip_blocked,
                    lost_zones=change.lose_zone,
                )
            if node_autoscaler_name(adoption) == "Karpenter":
                steady = replace(steady, pool_limits=limits_by_pool(dump))
            yield steady

    def inputs(self) -> dict[str, Any]:
        """Return the `inputs` of an answer."""
        cluster = self.adoption.cluster
        inputs = {
            "cluster": {"source": cluster.source, "sha256": cluster.content_hash()},
            "policy": self.policy.name,
            "seed": self.seed,
            "versions": manifest.versions(),
        }
        if reason := version_reason(self.policy, cluster.objects):
            inputs["policy_follows"] = reason
        return inputs


def node_autoscaler_name(adoption: Adoption) -> str:
    """Return the name of the node autoscaler that acts, or ""."""
    for item in adoption.autoscalers:
        if not isinstance(item, Descheduler):
            return "Karpenter" if isinstance(item, Karpenter) else "cluster-autoscaler"
    return ""
