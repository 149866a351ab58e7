"""Bound volumes as fixed sets of hosts, so that the compiled simulation can move the pods that use them.

Such a pod depends on other pods only through attach limits. The kernel applies these limits as they are before the
simulation, so its result stands only if no host that received a volume came close to its limit.
"""

from collections.abc import Sequence
from functools import cached_property

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.ledger import ClaimLedger
from k8slab.domain.claims.subjects import ClaimingPod
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, with_node_name, with_templates
from k8slab.policies.filtering import passing_nodes
from k8slab.policies.plugins import Filter
from k8slab.policies.plugins.base import Decision
from k8slab.policies.snapshot import SchedulingSnapshot
from k8slab.policies.trials.inputs import without_nodes


def has_only_bound_volumes(ledger: ClaimLedger, pod: ClaimingPod) -> bool:
    """Return whether all of a pod's claims are bound volumes that neither its eviction nor another pod can affect."""
    if pod.claims.devices or pod.claims.disks or ledger.missing(pod):
        return False
    for _, claim, ephemeral in ledger.pod_volumes(pod):
        if claim is None or not claim.bound or ephemeral or "ReadWriteOncePod" in claim.request.access_modes:
            return False
    return True


class BoundVolumes:
    """The results of the claim `filters` on H hosts, for P pods. `has_only_bound_volumes` selects the pods to test.

    The hosts are the `nodes`, followed by the `added` templates. The nodes in `removed` count as deleted.
    """

    def __init__(
        self,
        filters: Sequence[Filter],
        nodes: NodeColumns,
        removed: Mask,
        added: Sequence[NodeTemplate],
        pods: PodColumns,
    ) -> None:
        self._filters = filters
        named = [with_node_name(template, f"added-{number}") for number, template in enumerate(added)]
        self._hosts = with_templates(without_nodes(nodes, removed), named)
        self._pods = pods
        self._masks: dict[int, Mask] = {}

    @cached_property
    def _snapshot(self) -> SchedulingSnapshot:
        return SchedulingSnapshot(self._hosts, self._pods)

    def masks(self, pods: Ints) -> tuple[Ints, Mask]:
        """Return each pod's row in a table of allowed hosts, int64[P], and the table, bool[1 + n, H].

        Only `pods`, int64[n], are limited. All other pods have row 0, which allows every host.
        """
        for pod in set(pods.tolist()).difference(self._masks):
            self._masks[pod] = passing_nodes(self._filters, Decision.on(self._snapshot, pod))
        rows = np.zeros(len(self._pods), dtype=np.int64)
        rows[pods] = np.arange(1, len(pods) + 1)
        return rows, np.array([np.ones(len(self._hosts), dtype=np.bool_), *map(self._masks.get, pods.tolist())])

    def stay_within_limits(self, pods: Ints, hosts: Ints) -> bool:
        """Return whether each host can attach the volumes of its pods and of one more pod.

        hosts : the host of each of `pods`, or -1 for an unplaced pod
        """
        view = self._snapshot.claims
        placed = hosts >= 0
        assert view is not None, "the pods have volumes"
        volumes_of_pod = np.array(
            [len(claims.volumes) for pod in pods.tolist() if (claims := self._pods.spec(pod).claims)]
        )
        used_hosts, host_index_of_pod = np.unique(hosts[placed], return_inverse=True)
        volumes_of_host = np.bincount(host_index_of_pod, weights=volumes_of_pod[placed])
        with_one_more_pod = volumes_of_host + volumes_of_pod.max()
        return bool((with_one_more_pod <= view.free_attachments(used_hosts)).all())
