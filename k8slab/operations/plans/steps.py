"""The steps of a plan. Each has the lines that an operator runs, and the same action on a simulated cluster."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Protocol

from k8slab.domain.columns import Taint
from k8slab.units import comment

if TYPE_CHECKING:
    from k8slab.operations.plans.simulated_cluster import SimulatedCluster

DRAIN: Final = "kubectl drain --ignore-daemonsets --delete-emptydir-data"
PLAN_TAINT: Final = "k8slab.io/plan"


class Step(Protocol):
    """One step of a plan."""

    def lines(self) -> list[str]:
        """Return the lines of a shell script."""

    def simulate(self, cluster: SimulatedCluster) -> None:
        """Do what the lines do, and return when they do."""


def script(steps: Iterable[Step]) -> list[str]:
    """Return the lines of all steps."""
    return [line for step in steps for line in step.lines()]


@dataclass(frozen=True)
class Comment:
    """An explanation, or something that the operator does before or after the commands."""

    text: str

    def lines(self) -> list[str]:
        """Return the comment as one line, even if a name has a line break."""
        return [comment(self.text)]

    def simulate(self, cluster: SimulatedCluster) -> None:
        """A comment changes nothing."""


# A node group that is only scaled down chooses the nodes itself, and may keep the drained ones.
REMOVE_DRAINED: Final = Comment(
    "When the evicted pods are ready again, terminate the drained nodes by name, and lower the size of their node "
    "groups. With Karpenter, use kubectl delete node."
)


@dataclass(frozen=True)
class Patch:
    """Change a workload's template with a strategic merge patch that names it. With `waits`, wait for its rollout."""

    patch: Mapping[str, Any]
    waits: bool

    def lines(self) -> list[str]:
        metadata = self.patch["metadata"]
        target = shlex.join([f"{self.patch['kind'].lower()}/{metadata['name']}", "-n", metadata["namespace"]])
        body = json.dumps({"spec": self.patch["spec"]}, separators=(",", ":"))
        waiting = [f"kubectl rollout status {target}"] if self.waits else []
        return [f"kubectl patch {target} -p {shlex.quote(body)}", *waiting]

    def simulate(self, cluster: SimulatedCluster) -> None:
        """The simulated cluster has the new requests from the start."""


@dataclass(frozen=True)
class Cordon:
    """Close nodes to new pods."""

    nodes: Sequence[str]

    def lines(self) -> list[str]:
        return [f"kubectl cordon {shlex.join(self.nodes)}"]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.cordon(self.nodes)


@dataclass(frozen=True)
class Drain:
    """Empty nodes. kubectl cordons all of them first, and then waits for the pods of each node to be gone."""

    nodes: Sequence[str]

    def lines(self) -> list[str]:
        return [f"{DRAIN} {shlex.join(self.nodes)}"]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.cordon(self.nodes)
        for node in self.nodes:
            cluster.drain(node)


@dataclass(frozen=True)
class SetTaint:
    """Add the taint of plans to one node, or to all for None. With `is_present=False`, remove it."""

    node: str | None
    is_present: bool

    def lines(self) -> list[str]:
        nodes = "nodes --all" if self.node is None else f"node {shlex.quote(self.node)}"
        return [f"kubectl taint {nodes} {PLAN_TAINT}{':NoSchedule' if self.is_present else '-'}"]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.set_taint(self.node, Taint(PLAN_TAINT), is_present=self.is_present)


@dataclass(frozen=True)
class Evict:
    """Evict a pod, and wait for its replacement. Unlike `kubectl delete`, an eviction respects disruption budgets."""

    pod: str
    to_node: str

    def lines(self) -> list[str]:
        namespace, _, name = self.pod.partition("/")
        body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
        path = f"/api/v1/namespaces/{namespace}/pods/{name}/eviction"
        return [
            f"echo {shlex.quote(body)} | kubectl create --raw {shlex.quote(path)} -f -",
            *_pause(f"its replacement runs on {self.to_node}"),
        ]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.evict(self.pod)


@dataclass(frozen=True)
class MoveByHand:
    """Wait while the operator moves the pods that a drain would wait for or harm, or lets their Jobs finish."""

    pods: Sequence[str]

    def lines(self) -> list[str]:
        return [
            *Comment(f"Move these pods yourself, or let their Jobs finish: {' '.join(self.pods)}").lines(),
            *_pause("these pods have left their nodes"),
        ]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.recreate(self.pods)


def _pause(condition: str) -> list[str]:
    """Return the lines that wait for the operator. `read -p` would fail in zsh and dash, and the script would go on."""
    return [f"echo {shlex.quote(f'Press Enter when {condition}.')}", "read -r reply"]
