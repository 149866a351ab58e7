"""Keep a pod from starting while its ReadWriteOnce volume is attached to another node."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from functools import cached_property
from typing import Final

import numpy as np

from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints
from k8slab.domain.claims.index import ClaimIndex
from k8slab.domain.claims.inventory import ClaimInventory
from k8slab.domain.claims.subjects import ClaimingPod, claiming_pods, has_claims
from k8slab.domain.cluster.columns import NEVER
from k8slab.policies.claims.cel import selects_device
from k8slab.simulation.runtime.world import World

_SHARED_MODES: Final = frozenset({"ReadWriteMany", "ReadOnlyMany"})


class Attachments:
    """The attach/detach controller. kube-scheduler does not check where a volume is attached.

    unattached_drivers : the CSI drivers whose volumes need no attachment
    waiting            : by row, the bound pods that cannot start, with the reason
    """

    name = "attachments"
    rank: int = Rank.KUBELET

    def __init__(self, world: World, unattached_drivers: Collection[str]) -> None:
        self._state = world.state
        self._kubelets = world.kubelets
        self._unattached = unattached_drivers
        self._seen = world.state.version
        self._claims: dict[int, list[str]] = {}
        # By claim: the node of each pod that has its volume attached.
        self._users: defaultdict[str, dict[int, int]] = defaultdict(dict)
        self.waiting: dict[int, str] = {}
        for row in self._track(np.flatnonzero(world.state.pod_node >= 0)):
            self._attach(row)

    def next_ns(self, now_ns: int) -> int | None:
        return None if self._state.version == self._seen else now_ns

    def run_once(self, now_ns: int) -> None:
        state = self._state
        bound: list[int] = []
        for change in state.changes(self._seen):
            if change.event_type == "BOUND":
                bound += self._track(change.pod_rows)
            elif change.event_type in ("UNBOUND", "FINISHED", "POD_REMOVED"):
                for row in change.pod_rows.tolist():
                    self._detach(row)
        for row in [row for row in (*self.waiting, *bound) if row in self._claims]:
            if reason := self._conflict(row):
                self.waiting[row] = reason
                if state.pod_ready_ns[row] != NEVER:
                    state.set_ready(row, NEVER)
            else:
                self._attach(row)
                was_waiting = self.waiting.pop(row, None) is not None
                if was_waiting and not self._kubelets.down(state.pod_node[[row]])[0]:
                    state.set_ready(row, now_ns)
        self._seen = state.version

    @cached_property
    def _inventory(self) -> ClaimInventory:
        return ClaimInventory(ClaimIndex(self._state.objects.claims, selects_device))

    def _track(self, rows: Ints) -> list[int]:
        """Note and return the pods that have a volume for a single node."""
        rows = rows[has_claims(self._state.pod_specs(rows))]
        if not len(rows):
            return []
        found = {}
        for index, pod in claiming_pods(self._state.pod_columns(rows)).items():
            if keys := list(self._single_node_claims(pod)):
                found[int(rows[index])] = keys
        self._claims |= found
        return list(found)

    def _single_node_claims(self, pod: ClaimingPod) -> Iterator[str]:
        for key, claim, _ in self._inventory.pod_volumes(pod):
            if claim is None or not (volume_id := self._inventory.volume_id(key, claim)):
                continue
            driver = volume_id[0]
            is_csi = "/" not in driver  # Other provisioners create local or NFS volumes.
            modes = (self._inventory.volumes.get(claim.volume) or claim.request).access_modes
            if is_csi and driver not in self._unattached and modes and _SHARED_MODES.isdisjoint(modes):
                yield key

    def _attach(self, row: int) -> None:
        for claim in self._claims[row]:
            self._users[claim][row] = int(self._state.pod_node[row])

    def _detach(self, row: int) -> None:
        self.waiting.pop(row, None)
        for claim in self._claims.pop(row, ()):
            self._users[claim].pop(row, None)

    def _conflict(self, row: int) -> str:
        for claim in self._claims[row]:
            users = self._users[claim]
            if users and self._state.pod_node[row] not in users.values():
                user, node = next(iter(users.items()))
                return (
                    f"Multi-Attach error: the ReadWriteOnce volume of claim {claim} is attached to node "
                    f"{self._state.node_name(node)} for pod {self._state.pod_name(user)}."
                )
        return ""
