"""The score of kube-scheduler's DynamicResources plugin, which it has from 1.35."""

from dataclasses import dataclass
from typing import Any

import numpy as np

from k8slab.domain.arrays import Floats
from k8slab.domain.claims.subjects import ClaimingPod
from k8slab.domain.cluster.pod_spec import DeviceClaimSpec
from k8slab.policies.plugins.base import Decision, scaled_to_100
from k8slab.policies.snapshot import SchedulingSnapshot


@dataclass(frozen=True)
class PreferredDevices:
    """Prefers the nodes on which the requests with firstAvailable get their earlier alternatives."""

    name = "DynamicResources"
    highest = 100.0

    def idle(self, snapshot: SchedulingSnapshot) -> bool:
        """Return whether no pod to schedule can have a request with alternatives."""
        uses = [use for spec in snapshot.pods.specs.values if spec.claims for use in spec.claims.devices]
        if not uses:
            return True
        objects = snapshot.nodes.objects.claims
        specs = [use.spec for use in uses if use.spec]
        specs += objects.claim_templates.values()
        specs += [claim.spec for claim in objects.device_claims.values()]
        return not any(map(_has_alternatives, specs))

    def passes_over(self, decision: Decision) -> bool:
        """Return whether the pod has no resource claim."""
        return decision.spec.claims is None or not decision.spec.claims.devices

    def heeds_others(self, decision: Decision) -> bool:
        """Return whether the pod has resource claims, whose devices other pods can take."""
        return not self.passes_over(decision)

    def raw(self, decision: Decision) -> Floats:
        """Return 8 minus the index of the alternative that each request would get, summed over unallocated claims."""
        scores = np.zeros(len(decision.nodes))
        pod = ClaimingPod.of(decision.pods, decision.pod)
        view = decision.snapshot.claims
        if pod is None or view is None:
            return scores
        claims = [claim for _, claim in view.ledger.pod_devices(pod) if claim is not None]
        pending = tuple(claim.spec for claim in claims if claim.allocation is None)
        if any(map(_has_alternatives, pending)):
            rows = decision.at(np.arange(len(decision.snapshot.nodes)))
            scores[decision.feasible] = view.preferences(pending, rows[decision.feasible])
        return scores

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Scale the highest sum to 100."""
        return scaled_to_100(raw, decision.feasible)

    def arguments(self) -> dict[str, Any]:
        """Return no settings."""
        return {}


def _has_alternatives(spec: DeviceClaimSpec) -> bool:
    return any(request.is_alternative for request in spec.alternatives)
