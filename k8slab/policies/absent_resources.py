"""Find the weights, plugin inputs and requests that name a resource which the inputs of a run lack."""

from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final, NamedTuple

from k8slab.domain.cluster.devices import has_device_resources
from k8slab.domain.cluster.resources import identifier_of, is_known, is_scalar, likely_resource
from k8slab.domain.notices import Notice
from k8slab.policies.node_plugins.function import NodeFunction
from k8slab.policies.plugins.node_resources import NodeResourcesFit, ResourceScore
from k8slab.policies.random_plugins import random_notices
from k8slab.units import joined
lazy from k8slab.domain.arrays import Ints
lazy from k8slab.policies.policy import Policy

ABSENT_RESOURCE: Final = "absent-resource"
_NODE_AMOUNTS: Final = ("allocatable", "requested", "free", "usage")


class Resources(NamedTuple):
    """The resources of a run.

    names     : all resources that the run tracks
    offered   : the resources that at least one node has
    requested : the resources that at least one pod requests
    """

    names: Sequence[str]
    offered: Sequence[str]
    requested: Sequence[str]


def nonzero_resources(names: Sequence[str], amounts: Ints) -> list[str]:
    """Return the resources with an amount above 0. amounts : int64[R, n]"""
    return [name for name, row in zip(names, amounts, strict=True) if row.any()]


def request_notices(resources: Resources) -> list[Notice]:
    """Return a notice for each requested resource that the nodes seem to have under another name.

    Without such a name, the cluster merely lacks the resource, which the reasons for unschedulable pods state.
    """
    notices = []
    for name in resources.requested:
        if name not in resources.offered and (likely := likely_resource(name, resources.offered)):
            message = f"Pods request {name}, which no node has. The nodes have {likely}; use one name for both."
            notices.append(Notice(ABSENT_RESOURCE, message))
    return notices


def policy_notices(policy: Policy, resources: Resources) -> list[Notice]:
    """Return one notice for each weight and each input of a user's plugin that cannot have an effect."""
    profiles = policy.profiles
    scores = [score for profile in profiles for score, weight in profile.scores if weight]
    weighted = dict.fromkeys(name for score in scores for name in _weighted(score))
    messages = [_weight_message(policy.name, name, resources) for name in weighted]
    for plugin in [*scores, *(item for profile in profiles for item in profile.filters)]:
        messages += _input_messages(plugin, resources)
    notices = [Notice(ABSENT_RESOURCE, message) for message in dict.fromkeys(messages) if message]
    return [*notices, *random_notices(policy)]


def node_notices(policy: Policy, names: Sequence[str], allocatable: Ints) -> list[Notice]:
    """Return `policy_notices` for pods that are not known yet. allocatable : int64[R, N]"""
    offered = nonzero_resources(names, allocatable)
    return policy_notices(policy, Resources(names, offered, requested=offered))


def _weighted(score: object) -> list[str]:
    strategy = score.strategy if isinstance(score, NodeResourcesFit) else score
    if not isinstance(strategy, ResourceScore):
        return []
    return [name for name, weight in (strategy.resources or {}).items() if weight]


def _weight_message(policy: str, name: str, resources: Resources) -> str:
    # Stay silent for an invalid name, which the score reports, and for a requested resource, whose request is the cause
    # to report.
    is_invalid = not is_known(name) and name not in resources.names
    if name in resources.offered or name in resources.requested or is_invalid:
        return ""
    problem = f"Policy {policy!r} has a weight for {name}, which no node has, so the weight has no effect."
    if likely := likely_resource(name, resources.offered):
        return f"{problem} Did you mean {likely!r}?"
    return f"{problem} The nodes have {joined(resources.offered)}." if resources.offered else problem


def _input_messages(plugin: Any, resources: Resources) -> Iterator[str]:
    """Describe the attributes that a user's per-node plugin reads, and that are always 0."""
    function = getattr(plugin, "source", None)
    # Shipped plugins also serve clusters without GPUs, and other kinds of plugins do not declare their inputs.
    if not isinstance(function, NodeFunction) or function.is_shipped:
        return
    prefix = f"Plugin {plugin.name!r} reads"
    for name in filter(is_scalar, resources.names):
        if name in resources.requested:
            continue
        attribute = identifier_of(name)
        # Nodes may have a resource that no pod requests, which is a mistake only if the pods request a similar one.
        likely = likely_resource(name, resources.requested)
        if attribute in function.pod.lines and (likely or name not in resources.offered):
            yield f"{prefix} pod.{attribute}, but no pod requests {name}.{_suggestion('pod.', likely)}"
        for amount in _NODE_AMOUNTS:
            if f"{amount}_{attribute}" in function.node.lines and name not in resources.offered:
                suggestion = _suggestion(f"node.{amount}_", likely_resource(name, resources.offered))
                yield f"{prefix} node.{amount}_{attribute}, but no node has {name}.{suggestion}"
    if not has_device_resources([*resources.offered, *resources.requested]):
        gpu_attributes = [f"pod.{name}" for name in ["gpu_request"] if name in function.pod.lines]
        gpu_attributes += [f"node.{name}" for name in ["gpu_free"] if name in function.node.lines]
        if gpu_attributes:
            yield f"{prefix} {joined(gpu_attributes)}, but the inputs have no GPUs.{_other_devices(resources.offered)}"


def _suggestion(prefix: str, likely: str | None) -> str:
    return f" Did you mean {prefix}{identifier_of(likely)}?" if likely else ""


def _other_devices(offered: Collection[str]) -> str:
    others = list(filter(is_scalar, offered))
    return f" The nodes have {joined(others)}." if others else ""
