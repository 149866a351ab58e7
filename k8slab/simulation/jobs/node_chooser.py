"""Choose nodes for the compiled queue loop under a policy with GPU scores or per-node scores.

The loop normally takes the best node from the score index, a cache of each node's built-in scores. Some scores cannot
be cached there. The policy is then split: the index keeps the scores that it supports, and for each pod the loop calls
back into `NodeChooser`, which adds the other scores and picks the node. The two sides exchange data through the arrays
of a `kernels.jobs.chooser.Chooser`.

The other scores are computed from the loop's free capacity alone, so a time step that the loop discards leaves nothing
to undo here. An "encoded" score is a score as the index stores it: the sum of the built-in scores plus a constant.
"""

from ctypes import CFUNCTYPE, c_void_p, cast
from dataclasses import replace
from functools import partial
from typing import Final, Protocol

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.cluster.devices import SPEC_LABEL
from k8slab.domain.cluster.resources import CPU
from k8slab.kernels.jobs.chooser import DEVICE, NODE, POD, Chooser
from k8slab.kernels.jobs.loop_state import NOW, STOPPED, Loop
from k8slab.kernels.scheduling import node_plugins
from k8slab.kernels.scheduling.gpu_fit import Gpus
from k8slab.policies import Policy, plugins
from k8slab.policies.engine.compiled import EncodedProblem
from k8slab.policies.engine.device_scan import cannot_score_devices, scan_inputs, split_device_plugins
from k8slab.policies.engine.device_scores import ScoredDevices
from k8slab.policies.engine.node_plugins import PluginEncoder, node_plugins_of, prepares, without_node_plugins
from k8slab.policies.incremental.indexed_placer import IndexView
from k8slab.policies.incremental.node_classes import attributes_except_taints
from k8slab.policies.incremental.service import PlacementService
from k8slab.policies.node_plugins.inputs import reads_other_pods, reads_usage
from k8slab.policies.snapshot import SchedulingSnapshot
from k8slab.simulation.runtime.world import World

# Each plugin has one row of parameters, and this column of it holds the current time in seconds.
_TIME_S: Final = 0
# From this size on, finding the nodes that have changed takes less time than scoring all nodes again.
_MANY_NODES: Final = 600


class _Scores(Protocol):
    """The scores that the index lacks. `sample` is the position of a pod among the pods of the snapshot."""

    def total(self, loop: Loop, sample: int, encoded: Floats) -> Floats:
        """Return the total score of each node, float64[N]. It is -inf where the index's score, `encoded`, is -inf."""

    def device(self, loop: Loop, sample: int, pod: int, node: int) -> int:
        """Return the GPU for a pod that requests a share of one, or -1 for the default rule. Call `total` first."""


class _DeviceScores:
    """The scores of the GPU fragmentation (FGD) policies. `cpu` is the index of the CPU among the resources."""

    def __init__(self, devices: ScoredDevices, cpu: int, seed: int) -> None:
        self._devices = devices
        self._cpu = cpu
        self._seed = seed

    def total(self, loop: Loop, sample: int, encoded: Floats) -> Floats:
        if len(encoded) >= _MANY_NODES:
            self._devices.set_changed_free(loop.free.gpus, loop.free.resources[:, self._cpu])
            return encoded + self._devices.cached_scores(sample)
        self._devices.set_all_free(loop.free.gpus, loop.free.resources[:, self._cpu])
        return encoded + self._devices.weighted_scores(sample)

    def device(self, loop: Loop, sample: int, pod: int, node: int) -> int:
        return int(self._devices.allocation(sample, node, self._seed, pod).argmax())


class _PluginScores:
    """The scores of per-node plugins.

    offset : what to add to an encoded score to get the sum of the built-in scores
    """

    def __init__(self, inputs: node_plugins.NodePlugins, allocatable: Ints, offset: float, gpu_size: Ints) -> None:
        self._inputs = inputs
        self._allocatable = allocatable
        self._offset = offset
        # Dividing by a full table is several times as fast as broadcasting a column.
        self._gpu_size = np.ones_like(inputs.gpus) * np.maximum(gpu_size, 1)[:, None] if inputs.gpus.shape[1] else 1.0
        # The plugins read `inputs.nodes`, which has one column per node. It starts with one row per resource for the
        # allocatable amounts, followed by as many rows for the requested amounts. `total` writes to this view.
        resource_count = len(allocatable)
        self._requested = inputs.nodes[resource_count : 2 * resource_count]

    def total(self, loop: Loop, sample: int, encoded: Floats) -> Floats:
        inputs = self._inputs
        total = inputs.total[: len(encoded)]
        np.add(encoded, self._offset, out=total)

        # Copy the loop's state to the plugins' inputs: the requested amounts, each GPU's free fraction and the time.
        np.subtract(self._allocatable, loop.free.resources.T, out=self._requested)
        if inputs.gpus.shape[1]:
            np.divide(loop.free.gpus, self._gpu_size, out=inputs.gpus)
        inputs.parameters[:, _TIME_S] = loop.state.counts.item(NOW) / 1e9
        node_plugins.add_scores(inputs, node_plugins.ALL_NODES, sample, len(total))
        return total

    def device(self, loop: Loop, sample: int, pod: int, node: int) -> int:
        # The plugins choose a GPU when they learn of a binding. So bind the pod in a copy, and see which GPU it got.
        trial = Gpus(
            free=loop.free.gpus.copy(),
            size=loop.needs.gpu_size,
            limit=np.zeros(len(loop.nodes)),
            request=np.array([loop.needs.gpu_request[pod]], dtype=np.float64),
            held=np.zeros((1, loop.free.gpus.shape[1]), dtype=np.int64),
        )
        # `trial` describes only this pod, so the pod and its class of requests both have the index 0 there.
        trial_pod = trial_class = 0
        if not node_plugins.report_binding(self._inputs, trial, node, trial_pod, sample, trial_class):
            loop.state.counts[STOPPED] = True  # Python repeats the time step, and reports the plugin's error.
        return int(trial.held.argmax()) if trial.held.any() else -1


class NodeChooser:
    """The function behind a loop's `Chooser`. Create one with `node_chooser`.

    service : the owner of the score index for the rest of the policy
    error   : an exception from the last call, which ctypes would only print
    reads_taints : whether the scores that it computes can depend on taints
    """

    def __init__(self, world: World, indexed: Policy) -> None:
        """`indexed` is the part of the run's policy that the score index computes."""
        self._world = world
        self._indexed = indexed
        self.service = PlacementService(indexed, world.state, seed=world.streams.seed)
        self.error: BaseException | None = None
        # A plugin may declare functions of its own that compute its inputs, and these can read any attribute of a node.
        self.reads_taints = any(item.source.declared for item in node_plugins_of(world.policy))
        self._scores: _Scores | None = None
        # Whether the scores depend on the estimate of the workload; see `load`.
        self.follows_estimate = False
        # The loop has only the callback's address, so this reference keeps the callback alive.
        self._function = CFUNCTYPE(None)()
        # What `_scores` was built from, as of the last `load`: the estimate of the workload, an array that identifies
        # the score index, and the result of `_scored_attributes`.
        self._estimate: object = None
        self._index: object = None
        self._nodes: list[object] = []

    def load(self, loop: Loop, rows: Ints, view: IndexView) -> Chooser | None:
        """Return the chooser of a new loop for these pods, or None if the policy or the state rules one out.

        Some scores depend on the mix of pods in the workload. They read the estimate of the workload, which the state
        derives from the pods seen so far. The estimate is the same object until an arrival renews it.
        """
        state = self._world.state
        nodes = state.node_columns()
        estimate = nodes.pods_seen()
        # A pod with `adjustments` counts on its node with other amounts than its requests. The scores must read those
        # amounts, but the loop's free capacity follows the requests.
        if estimate is None or any(spec.adjustments for spec in nodes.bound_specs):
            return None
        scored_nodes = _scored_attributes(nodes, loop, with_taints=self.reads_taints)

        # The scores are reused while their inputs stay the same. `bonus` is the index's array with the fixed part of
        # each node's score. It is allocated anew whenever the index is replaced or resized, so it identifies the index.
        is_same_index = view.scores.bonus is self._index
        if scored_nodes != self._nodes or estimate is not self._estimate or not is_same_index:
            self._scores = self._new_scores(replace(nodes, bound=None), rows, view, loop)
        self._estimate = estimate
        self._index = view.scores.bonus
        self._nodes = scored_nodes
        scores = self._scores
        # With dependencies, the order of the arrivals is not known in advance.
        if scores is None or (self.follows_estimate and self._world.parts.dependencies is not None):
            return None
        # The scores become stale when the estimate is renewed, so the loop must stop at the pod that renews it.
        if self.follows_estimate and (pod := state.first_to_renew_estimate(loop.conditions.arriving)) >= 0:
            loop.conditions.stop_pods[pod] = True
        return self._new_chooser(loop, rows, scores)

    def _new_chooser(self, loop: Loop, rows: Ints, scores: _Scores) -> Chooser:
        """Build the arrays that the loop shares with `_call`, and give the loop the address of that callback."""
        state = self._world.state
        sample_of = np.zeros(state.pod_count, dtype=np.int64)
        sample_of[rows] = np.arange(len(rows))
        chooser = Chooser(
            address=0,
            scores=np.zeros(state.node_count),
            draw=np.zeros(1),
            message=np.zeros(3, dtype=np.int64),
            # A job that fails may write beyond the last event.
            devices=np.full(len(loop.events.pod) + len(loop.needs.trial_node), -1, dtype=np.int64),
        )
        self._function = CFUNCTYPE(None)(partial(self._call, loop, chooser, scores, sample_of))
        return chooser._replace(address=cast(self._function, c_void_p).value or 0)

    def _new_scores(self, nodes: NodeColumns, rows: Ints, view: IndexView, loop: Loop) -> _Scores | None:
        """Build the scores that the index lacks, or return None if they cannot be computed from the loop's state."""
        policy = self._world.policy
        pods = self._world.state.pod_columns(rows)
        if not node_plugins_of(policy):
            return self._device_scores(nodes, pods, loop)
        self.follows_estimate = prepares(policy)  # A plugin's `prepare` derives its parameters from the workload.
        # SPEC_LABEL restricts a pod to some GPU models. The parameters of the plugin least-stranded then depend on the
        # nodes that a job may use, which differ from job to job.
        if self.follows_estimate and SPEC_LABEL in pods.labels:
            return None
        return self._plugin_scores(policy.snapshot(nodes, pods), view, loop)

    def _device_scores(self, nodes: NodeColumns, pods: PodColumns, loop: Loop) -> _Scores | None:
        """Like `_new_scores`, for a policy with GPU scores."""
        policy = self._world.policy
        _, _, gpu_scores = split_device_plugins(policy, nodes)
        if cannot_score_devices(nodes, gpu_scores):  # such as sliced GPUs, or a score without a kernel
            return None
        _, _, devices = scan_inputs(policy, nodes, pods)
        # The loop's free GPU capacity is copied into the table of devices, so both must have the same shape.
        if devices is None or devices.nodes.milli.shape != loop.free.gpus.shape:
            return None
        self.follows_estimate = devices.follows_estimate
        return _DeviceScores(devices, nodes.schema.index(CPU), self._world.streams.seed)

    def _plugin_scores(self, snapshot: SchedulingSnapshot, view: IndexView, loop: Loop) -> _Scores | None:
        """Like `_new_scores`, for a policy with per-node plugins."""
        problem = EncodedProblem.from_snapshot(self._indexed, snapshot)
        encoder = PluginEncoder(self._world.policy, snapshot)
        if problem is None:  # The amounts or scores are not exact integers in float64, as the kernels need.
            return None
        # The attributes of pods are encoded only once. If jobs keep their progress, one of them changes during the
        # run: the expected run time.
        if self._world.parts.progress is not None and encoder.layout.pod_attributes:
            return None
        inputs = encoder.encode(problem)
        # The plugins must read either no GPUs, or as many GPUs per node as the loop tracks.
        if inputs.gpus.shape[1] not in (0, loop.free.gpus.shape[1]):
            return None
        offset = inputs.offset - _encoding_constant(view, problem)
        return _PluginScores(inputs, snapshot.nodes.allocatable.copy(), offset, loop.needs.gpu_size)

    def _call(self, loop: Loop, chooser: Chooser, scores: _Scores, sample_of: Ints) -> None:
        """Answer one call of the loop: read the pod from `chooser.message`, and write its node and GPU there, or -1."""
        message = chooser.message
        message[NODE] = message[DEVICE] = -1
        try:
            pod = message.item(POD)
            sample = sample_of.item(pod)
            total = scores.total(loop, sample, chooser.scores)
            node = node_plugins.select_total(total, len(total), chooser.draw.item())
            if node == node_plugins.FAILED:
                loop.state.counts[STOPPED] = True  # Python repeats the time step, and reports the plugin's error.
            elif node >= 0:
                # Only a pod that requests a part of one GPU needs a choice of device.
                if loop.free.gpus.shape[1] and 0 < loop.needs.gpu_request.item(pod) < loop.needs.gpu_size.item(node):
                    message[DEVICE] = scores.device(loop, sample, pod, node)
                message[NODE] = node
        except BaseException as error:
            self.error = error
            loop.state.counts[STOPPED] = True


def _encoding_constant(view: IndexView, problem: EncodedProblem) -> float:
    """Return the constant that the index adds to the sum of the built-in scores.

    It is 1, because the index stores 0 for an infeasible node, plus a shift that keeps scores from being negative.
    """
    # The index has added the shift to `bonus`, the fixed part of each node's score. So any node shows the shift.
    first_node = view.node_rows[0]
    shifted_bonus: float = view.scores.bonus[0]
    plain_bonus: float = problem.bonus[first_node]
    return 1.0 + shifted_bonus - plain_bonus


def _scored_attributes(nodes: NodeColumns, loop: Loop, *, with_taints: bool) -> list[object]:
    """Return a copy of what `_Scores` can read of the nodes.

    cluster-autoscaler changes soft taints at most scans, and these taints matter only to the index.
    """
    attributes = [*attributes_except_taints(nodes), loop.needs.allowed.tobytes()]
    if with_taints:
        attributes.append(nodes.taints.codes.tobytes())
    return attributes


def node_chooser(world: World) -> NodeChooser | None:
    """Return the chooser for a run's policy, or None if the policy needs none or has scores that it cannot compute."""
    policy = world.policy
    if len(policy.profiles) > 1:  # A chooser scores all pods by the same profile.
        return None
    indexed, device_filter, device_scores = split_device_plugins(policy, world.state.node_columns())
    functions = [item.source for item in node_plugins_of(policy)]

    # A chooser computes either GPU scores or per-node plugins, and only from the free capacity of the nodes.
    if device_filter is not None:
        # GpuClustering reads the pods on each node.
        reads_pods = any(isinstance(score, plugins.GpuClustering) for score, _ in device_scores)
        if reads_pods or functions:
            return None
        return NodeChooser(world, indexed)
    if not functions:  # The index computes the whole policy.
        return None
    for function in functions:
        # A user's `prepare` can read which nodes a job may use.
        if reads_usage(function) or reads_other_pods(function) or (function.prepare and not function.is_shipped):
            return None
    return NodeChooser(world, without_node_plugins(policy))
