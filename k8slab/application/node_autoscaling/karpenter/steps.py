"""The relaxation steps of the pod classes of resident tables, as arrays that grow."""

import numpy as np

from k8slab.application.node_autoscaling.karpenter.domains import keys_of
from k8slab.application.node_autoscaling.karpenter.preferences import NodeRequirements, PodPreferences, matching_nodes
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.subjects import has_claims
from k8slab.domain.cluster.columns import NodeColumns, with_room
from k8slab.domain.node_autoscaling.karpenter.preferences import RelaxationPolicy
from k8slab.domain.ports import ClusterStatePort
from k8slab.kernels.node_autoscaling.node_claims_columns import RelaxationSteps
lazy from k8slab.policies.resident.tables import ResidentTables


class StepTable:
    """Encodes the steps of each pod class once. The variants of a pod become further classes of `tables`.

    with_claims : bool[K]  the kinds of pods that have volumes or resource claims
    """

    def __init__(self, state: ClusterStatePort, tables: ResidentTables, relaxation: RelaxationPolicy) -> None:
        self.tables = tables
        self._state = state
        self._relaxation = relaxation
        self.with_claims: Mask = np.zeros(0, dtype=np.bool_)
        # By class of `tables`: its number among the kinds that have steps, or -1.
        self._kind_of: Ints = np.zeros(0, dtype=np.int64)
        self._first_step: Ints = np.zeros(1, dtype=np.int64)
        self._retry: Mask = np.zeros(0, dtype=np.bool_)
        self._first_variant: Ints = np.zeros(1, dtype=np.int64)
        self._requirement: Ints = np.zeros(0, dtype=np.int64)
        self._variant_class: Ints = np.zeros(0, dtype=np.int64)
        self._requirements: dict[NodeRequirements, int] = {}
        # By topology key: the kinds with a variant that depends on it.
        self._kinds_with_key: dict[str, list[int]] = {}

    def prepare(self, rows: Ints, nodes: Ints, upcoming: Ints, options: NodeColumns) -> RelaxationSteps | None:
        """Return the steps of these pods, or None if the tables cannot hold their constraints.

        nodes    : the rows of the existing nodes, in search order
        upcoming : the launch option of each upcoming node
        options  : a node of each launch option
        """
        classes = self.tables.classes_of(rows)
        self._kind_of = with_room(self._kind_of, int(classes.max(initial=-1)) + 1, -1)
        (unknown,) = (self._kind_of[classes] < 0).nonzero()
        if len(unknown):
            new, first = np.unique(classes[unknown], return_index=True)
            self._add_kinds(new, rows[unknown[first]])
        kinds = self._kind_of[classes]
        used_steps = self._is_among(kinds).repeat(np.diff(self._first_step))
        if not self.tables.prepare_constraints(self._variant_class[used_steps.repeat(np.diff(self._first_variant))]):
            return None
        on_node = np.zeros((len(self._requirements), len(nodes) + len(upcoming)), dtype=np.bool_)
        on_option = np.zeros((len(self._requirements), len(options)), dtype=np.bool_)
        requirements = [*self._requirements]
        for number in set(self._requirement[used_steps].tolist()):
            on_option[number] = matching_nodes(requirements[number], options)
            on_node[number, : len(nodes)] = matching_nodes(requirements[number], self.tables.nodes)[nodes]
            on_node[number, len(nodes) :] = on_option[number, upcoming]
        return RelaxationSteps(
            classes,
            kinds,
            self._first_step,
            self._retry,
            self._first_variant,
            self._variant_class,
            self._requirement,
            on_node,
            on_option,
        )

    def topology_keys(self, steps: RelaxationSteps) -> frozenset[str]:
        """Return the topology keys on which a step of these pods depends."""
        is_used = self._is_among(steps.kind)
        return frozenset(key for key, kinds in self._kinds_with_key.items() if is_used[kinds].any())

    def _is_among(self, kinds: Ints) -> Mask:
        is_used = np.zeros(len(self._retry), dtype=np.bool_)
        is_used[kinds] = True
        return is_used

    def _add_kinds(self, classes: Ints, samples: Ints) -> None:
        pods = PodPreferences(self._state, samples, self._relaxation)
        kinds = range(len(self._retry), len(self._retry) + pods.count)
        self._kind_of[classes] = kinds
        by_pod = [pods.steps(pod) for pod in range(pods.count)]
        steps = [step for pod_steps in by_pod for step in pod_steps]
        variants = self.tables.find_classes(pods.columns)[[row for step in steps for row in step.rows]]
        requirements = [self._requirements.setdefault(step.node, len(self._requirements)) for step in steps]
        self.with_claims = np.append(self.with_claims, has_claims(pods.columns.specs)[: pods.count])
        self._first_step = _extended(self._first_step, [len(pod_steps) for pod_steps in by_pod])
        self._retry = np.append(self._retry, [pods.is_retryable(pod) for pod in range(pods.count)])
        self._first_variant = _extended(self._first_variant, [len(step.rows) for step in steps])
        self._variant_class = np.append(self._variant_class, variants)
        self._requirement = np.append(self._requirement, requirements)
        for kind, pod_steps in zip(kinds, by_pod, strict=True):
            for key in {key for step in pod_steps for row in step.rows for key in keys_of(pods.columns.spec(row))}:
                self._kinds_with_key.setdefault(key, []).append(kind)


def _extended(offsets: Ints, sizes: list[int]) -> Ints:
    """Return the offsets of some lists, followed by those of further lists with these sizes."""
    return np.append(offsets, offsets[-1] + np.cumsum(sizes))
