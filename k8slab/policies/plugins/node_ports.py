"""NodePorts: each host port can be used only once per node."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from k8slab.policies.plugins.base import Decision, Rejection
from k8slab.policies.selection.specs import spec_table
from k8slab.policies.snapshot import SchedulingSnapshot


@dataclass(frozen=True)
class NodePorts:
    """Rejects nodes where one of the pod's host ports is in use.

    Parameters
    ----------
    name : str, default "NodePorts"
        The plugin's name.
    """

    name: str = "NodePorts"

    def idle(self, snapshot: SchedulingSnapshot) -> bool:
        """Return whether no pod to schedule requests a host port."""
        return not spec_table(snapshot.pods.specs.values).ports

    def skips(self, decision: Decision) -> bool:
        """Return whether the pod requests no host port."""
        return not decision.spec.ports

    def heeds_others(self, decision: Decision) -> bool:
        """Return whether the result for this pod depends on other pods."""
        return bool(decision.spec.ports)

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Reject the nodes with a conflicting port."""
        rows = decision.snapshot.conflicting(decision.spec)
        taken = np.logical_or.reduce(decision.at(decision.snapshot.ports)[rows], axis=0)
        return [Rejection("node(s) didn't have free ports for the requested pod ports", taken)]
