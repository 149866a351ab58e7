"""The conditions under which each compiled placement path applies. `dispatch` describes the paths, and chooses one.

Each function `cannot_...` returns the reason why a path does not apply, or "" if it does. The reason is a clause that
users see after "because", with the policy as "it". The tree, or score index, has all conditions of the scan. It also
needs a node's score and feasibility to depend on that node alone, because it rescores only the nodes that change.

A per-node plugin is a user's function that is compiled into the kernels. An array plugin is Python, and the kernels can
use it only if it is static: its results depend on nothing that changes during a run, so they are computed in advance.
"""

from collections.abc import Iterable
from typing import Final

from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.limits import MAX_INT32
from k8slab.policies import plugins
from k8slab.policies.claims.filters import CLAIM_FILTERS
from k8slab.policies.engine.compiled import (
    INTER_POD_FILTERS,
    KERNEL_INDEX,
    NORMALIZED,
    EncodedProblem,
    active_scores,
    is_compiled_device_filter,
    is_idle,
    is_static,
    unsupported_field,
)
from k8slab.policies.engine.node_plugins import (
    follows_bindings,
    node_plugins_of,
)
from k8slab.policies.engine.preemption import may_preempt
from k8slab.policies.engine.stepwise import PlacementRun
from k8slab.policies.node_plugins.inputs import counts_pods, reads_other_pods
from k8slab.policies.snapshot import SchedulingSnapshot
from k8slab.policies.user import ArrayPlugin, UserScore
lazy from k8slab.policies.policy import Policy

SAMPLES_NODES: Final = "it samples nodes"
# The filters whose result depends on other pods.
_POD_FILTERS: Final = (*INTER_POD_FILTERS, *CLAIM_FILTERS)
# The scores that depend on other nodes, and so need a scan.
_CROSS_NODE_SCORES: Final = (*NORMALIZED, plugins.ImageLocality)


def cannot_index_node_plugins(problem: EncodedProblem, run: PlacementRun) -> str:
    """Return the reason why a policy with per-node plugins supports the scan but not the tree, or ""."""
    if reason := cannot_use_tree(problem, run):
        return reason
    if problem.max_score >= MAX_INT32:
        return "its built-in scores exceed 32 bits"
    if any(counts_pods(item.source) for item in node_plugins_of(run.policy)):
        return "a plugin counts pods"
    if any(item.source.draws_random_numbers for item in node_plugins_of(run.policy)):
        return "a plugin draws random numbers"
    return ""


def cannot_apply_departures(run: PlacementRun) -> str:
    """Return why the kernels cannot let pods leave their nodes during this run, or ""."""
    if run.departures is not None and may_preempt(run).any():
        return "pod departures are combined with preemption"
    return ""


def cannot_report_changes(run: PlacementRun) -> str:
    """Return why the kernels cannot tell a per-node plugin about the pods that leave a node, or ""."""
    if follows_bindings(run.policy) and may_preempt(run).any():
        return "preemption is combined with a plugin that chooses GPUs, counts pods or reads when they end"
    if run.departures is not None and any(reads_other_pods(item.source) for item in node_plugins_of(run.policy)):
        return "pod departures are combined with a plugin that counts pods or reads when they end"
    return ""


def cannot_scan(policy: Policy, snapshot: SchedulingSnapshot) -> str:
    """Return the reason why no compiled path supports the policy on this snapshot, or ""."""
    if not policy.checks_fit:
        return "it has no NodeResourcesFit filter"
    if len(snapshot.nominated.pods):
        return "a pending pod has a nominated node"
    if policy.sampling is not None and selects_by_name(snapshot.pods.specs.values):
        return "it samples nodes, and a pod's node affinity selects nodes by name"
    # A kernel runs each kind of filter once, so a second filter of the same type has no kernel.
    seen_types: set[type] = set()
    for plugin in policy.filters:
        has_kernel = type(plugin) in (plugins.NodeResourcesFit, *_POD_FILTERS) and type(plugin) not in seen_types
        if not (has_kernel or is_static(plugin) or is_compiled_device_filter(plugin, policy, snapshot)):
            return f"filter {plugin.name!r} {_why_not_cached(plugin)}"
        seen_types.add(type(plugin))
    return _cannot_score(policy, snapshot)


def _why_not_cached(item: object) -> str:
    """Return the end of a sentence on why the results of a plugin cannot be computed in advance."""
    if isinstance(item, ArrayPlugin) and item.plugin.needs_promise:
        return "is called for each decision (if its result stays the same, declare it with cache=True)"
    return "depends on more than static node attributes"


def selects_by_name(specs: Iterable[PodSpec]) -> bool:
    """Return whether the required node affinity of any of these specs selects nodes by name."""
    required = [spec.node_required or () for spec in specs]
    return any(rule.key == "metadata.name" for terms in required for term in terms for rule in term.fields)


def _cannot_score(policy: Policy, snapshot: SchedulingSnapshot) -> str:
    """Return why the kernels cannot compute one of the scores that affect these pods, or ""."""
    seen_types: set[type] = set()
    for score, weight in active_scores(policy, snapshot):
        if isinstance(score, UserScore):
            if not score.plugin.static or score.normalizing is not None:
                return f"score {score.name!r} {_why_not_cached(score)}"
        elif type(score) not in (*KERNEL_INDEX, *_CROSS_NODE_SCORES) or type(score) in seen_types:
            return f"score {score.name!r} has no kernel"
        if weight != int(weight):
            return f"weight {weight} of {score.name!r} is not an integer"
        seen_types.add(type(score))
    return ""


def is_node_local(policy: Policy, snapshot: SchedulingSnapshot) -> bool:
    """Return whether the policy can evaluate nodes independently, for pods without inter-pod constraints."""
    return not cannot_index(policy, snapshot)


def cannot_index(policy: Policy, snapshot: SchedulingSnapshot) -> str:
    """Return why a simulation cannot keep a score index for the policy, or "". Single pods may still need a scan."""
    if policy.for_nodes(snapshot.nodes).sampling is not None:
        return SAMPLES_NODES
    reason = cannot_scan(policy, snapshot) or _ignored_resources_reason(policy)
    return reason or unsupported_field(policy, snapshot.pods.specs.values)


def cannot_use_tree(problem: EncodedProblem, run: PlacementRun) -> str:
    """Return why the tree cannot place a whole batch that the scan supports, or ""."""
    if problem.adjusted:  # For example, kube-scheduler scores a pod without requests as if it had small ones.
        return "a pod is charged or scored with amounts other than its requests"
    return _ignored_resources_reason(run.policy) or _cross_node_reason(run.policy, run.snapshot)


def _ignored_resources_reason(policy: Policy) -> str:
    for item in policy.filters:
        if isinstance(item, plugins.NodeResourcesFit) and (item.ignored or item.ignored_groups):
            return f"filter {item.name!r} ignores resources"
    return ""


def _cross_node_reason(policy: Policy, snapshot: SchedulingSnapshot) -> str:
    """Return which plugin makes a node's result depend on other nodes, or "". Plugins without effect are left out."""
    for item in policy.filters:
        if type(item) in _POD_FILTERS and not is_idle(item, snapshot):
            return f"filter {item.name!r} depends on other pods"
    for score, _ in active_scores(policy, snapshot):
        if type(score) in _CROSS_NODE_SCORES:
            return f"score {score.name!r} is normalized across nodes"
    return ""
