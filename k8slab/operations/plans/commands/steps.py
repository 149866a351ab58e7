"""The steps of a plan. Each has the lines that an operator runs, and the same action on a simulated cluster.

A drain, a move or a rollout waits for at least 30 minutes, and for at least twice the sum of its simulated time and its
pods' probe delays and grace periods.
"""

import json
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from string import Template
from typing import Any, Final, NamedTuple, Protocol

from k8slab.domain.cluster.columns import Taint
from k8slab.domain.instants import SECOND_NS
from k8slab.operations.plans.commands.shell import command, comment_lines, filled, quoted
lazy from k8slab.operations.plans.commands.simulated_cluster import SimulatedCluster

DRAIN: Final = "kubectl drain --ignore-daemonsets --delete-emptydir-data"
LEAST_MINUTES: Final = 30
PLAN_TAINT: Final = "k8slab.io/plan"
# `kubectl wait` passes for whichever objects exist when it starts, so the loop first waits for their number.
_WAIT_READY: Final = """\
wait_ready() {  # Wait until at least $1 objects match the other arguments, and all are Ready.
  count=$1; shift; tries=0
  while :; do
    found=$(kubectl get "$@" -o name) || return
    [ "$(echo "$found" | wc -w)" -lt "$count" ] || break
    [ $((tries += 1)) -le $TRIES ] || { echo "Fewer than $count match: $*" >&2; return 1; }
    sleep 2
  done
  kubectl wait --for=condition=Ready $TIMEOUT "$@"
}"""
# The pod of a Job that finishes is not deleted. It only stops matching.
_WAIT_GONE: Final = """\
wait_gone() {  # Wait until pod $2 of namespace $1 has left node $3, or has finished.
  tries=0
  while :; do
    found=$(kubectl get pods -n "$1" -o name --field-selector \\
      "metadata.name=$2,spec.nodeName=$3,status.phase!=Succeeded,status.phase!=Failed") || return
    [ -n "$found" ] || break
    [ $((tries += 1)) -le $TRIES ] || { echo "Pod $1/$2 is still on node $3" >&2; return 1; }
    sleep 2
  done
}"""


class Step(Protocol):
    """One step of a plan."""

    def lines(self) -> list[str]:
        """Return the commands and comments of a shell script. Each is complete, and may span several lines."""

    def simulate(self, cluster: SimulatedCluster) -> None:
        """Do what the lines do, and return when they do."""


@dataclass(frozen=True)
class _Waiting:
    """A step that waits for pods to leave their node, and fails after `minutes`."""

    minutes: int = field(default=LEAST_MINUTES, kw_only=True)


def timeout_minutes(duration_ns: int) -> int:
    """Return twice the duration of a command, which allows for what no dump shows, such as pulling images."""
    return max(round(2 * duration_ns / (60 * SECOND_NS)), LEAST_MINUTES)


def _limited(function: str, minutes: int = LEAST_MINUTES) -> str:
    """Fill in the limits of a shell function that polls every two seconds."""
    return Template(function).safe_substitute(TRIES=30 * minutes, TIMEOUT=f"--timeout={minutes}m")


def script(steps: Iterable[Step], minutes: int = LEAST_MINUTES) -> list[str]:
    """Return the commands of all steps, with this timeout for drains and moves. The first failure stops the script."""
    steps = [replace(step, minutes=minutes) if isinstance(step, _Waiting) else step for step in steps]
    lines = [line for step in steps for line in step.lines()]
    is_sequence = sum(not line.startswith("#") for line in lines) > 1
    return ["set -e", *lines] if is_sequence else lines


@dataclass(frozen=True)
class Comment:
    """An explanation, or something that the operator does before or after the commands."""

    text: str

    def lines(self) -> list[str]:
        return [comment_lines(self.text)]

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
    minutes: int = field(default=LEAST_MINUTES, kw_only=True)

    def lines(self) -> list[str]:
        metadata = self.patch["metadata"]
        target = shlex.join([f"{self.patch['kind'].lower()}/{metadata['name']}", "-n", metadata["namespace"]])
        # The lines break inside the quotes, where JSON allows that.
        first, *words = shlex.quote(json.dumps({"spec": self.patch["spec"]})).split(" ")
        patch = "\n".join(filled(f"kubectl patch {target} -p {first}", words))
        waiting = [command("kubectl rollout status", target, f"--timeout={self.minutes}m")] if self.waits else []
        return [patch, *waiting]

    def simulate(self, cluster: SimulatedCluster) -> None:
        """The simulated cluster starts after the rollouts; see `Baseline.for_commands`."""


@dataclass(frozen=True)
class Cordon:
    """Close nodes to new pods."""

    nodes: Sequence[str]

    def lines(self) -> list[str]:
        return [command("kubectl cordon", *quoted(self.nodes))]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.cordon(self.nodes)


@dataclass(frozen=True)
class Drain(_Waiting):
    """Empty nodes. kubectl cordons all of them first, and then waits for the pods of each node to be gone."""

    nodes: Sequence[str]

    def lines(self) -> list[str]:
        # A pod that should have ended two timeouts ago is skipped. One that gets stuck in this drain still fails it.
        skip_stuck_pods = f"--skip-wait-for-delete-timeout={2 * 60 * self.minutes}"
        return [command(DRAIN, f"--timeout={self.minutes}m", skip_stuck_pods, *quoted(self.nodes))]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.cordon(self.nodes)
        for node in self.nodes:
            cluster.drain(node)


class Matching(NamedTuple):
    """Objects that match a label selector and a field selector. Either may be empty."""

    at_least: int
    labels: str = ""
    fields: str = ""

    def wait(self, *kind: str) -> str:
        """Return the command that waits until these objects exist and are Ready."""
        selectors = [shlex.join(pair) for pair in (("-l", self.labels), ("--field-selector", self.fields)) if pair[1]]
        return command(f"wait_ready {self.at_least}", *quoted(kind), *selectors)


_ANY_POD: Final = Matching(1)


@dataclass(frozen=True)
class AwaitNodes:
    """Wait for the new nodes. Their names are unknown, so each count includes the existing nodes that match."""

    kinds: Sequence[Matching]

    def lines(self) -> list[str]:
        return ["\n".join([_limited(_WAIT_READY), *(kind.wait("nodes") for kind in self.kinds)])] if self.kinds else []

    def simulate(self, cluster: SimulatedCluster) -> None:
        """The simulated cluster has the new nodes from the start."""


@dataclass(frozen=True)
class PrepareMoves(_Waiting):
    """Define the wait of `Evict`, and remove the taint of plans when the script ends, also after a failure."""

    def lines(self) -> list[str]:
        return [_limited(_WAIT_READY, self.minutes), f"trap 'kubectl taint nodes --all {PLAN_TAINT}-' EXIT"]

    def simulate(self, cluster: SimulatedCluster) -> None:
        """A definition changes nothing."""


@dataclass(frozen=True)
class SetTaint:
    """Add the taint of plans to one node, or to all for None. With `is_present=False`, remove it."""

    node: str | None
    is_present: bool

    def lines(self) -> list[str]:
        nodes = "nodes --all" if self.node is None else f"node {shlex.quote(self.node)}"
        line = command("kubectl taint", nodes, f"{PLAN_TAINT}{':NoSchedule' if self.is_present else '-'}")
        is_last = self.node is None and not self.is_present
        return ["trap - EXIT", line] if is_last else [line]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.set_taint(self.node, Taint(PLAN_TAINT), is_present=self.is_present)


@dataclass(frozen=True)
class Evict(_Waiting):
    """Evict a pod, and wait for its replacement. Unlike `kubectl delete`, an eviction respects disruption budgets.

    siblings   : the pods of its controller on `to_node` after the move
    keeps_name : whether the replacement has the same name, as in a StatefulSet
    """

    pod: str
    to_node: str
    siblings: Matching = _ANY_POD
    keeps_name: bool = False

    def lines(self) -> list[str]:
        namespace, _, name = self.pod.partition("/")
        body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
        first, *words = shlex.quote(body).split(" ")
        echo = "\n".join(filled(f"echo {first}", words))
        path = shlex.quote(f"/api/v1/namespaces/{namespace}/pods/{name}/eviction")
        eviction = f"{echo} |\n{command('  kubectl create --raw', path, '-f -')}"
        fields = f"spec.nodeName={self.to_node},status.phase=Running"
        if self.keeps_name:  # The old pod is gone before this one is created.
            return [eviction, Matching(1, fields=f"metadata.name={name},{fields}").wait("pods", "-n", namespace)]
        timeout = f"--timeout={self.minutes}m"
        deletion = command("kubectl wait --for=delete", timeout, *quoted(["-n", namespace, f"pod/{name}"]))
        return [eviction, deletion, self.siblings._replace(fields=fields).wait("pods", "-n", namespace)]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.evict(self.pod)


@dataclass(frozen=True)
class MoveByHand(_Waiting):
    """Wait while the operator moves the pods that a drain would wait for or harm, or lets their Jobs finish.

    nodes : the node of each pod, by its name
    """

    nodes: Mapping[str, str]

    def lines(self) -> list[str]:
        waits = [command("wait_gone", *quoted([*pod.split("/", 1), node])) for pod, node in self.nodes.items()]
        request = f"Move the pods below yourself, or let their Jobs finish. Each has {self.minutes} minutes."
        return [comment_lines(request), "\n".join([_limited(_WAIT_GONE, self.minutes), *waits])]

    def simulate(self, cluster: SimulatedCluster) -> None:
        cluster.recreate(list(self.nodes))
