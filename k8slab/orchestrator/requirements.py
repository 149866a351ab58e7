"""Refuse the pods that an orchestrator would run differently than they are written."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final

import numpy as np

from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.job_columns import GANG
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec
from k8slab.domain.notices import emit_warnings, warn_of_input
from k8slab.errors import InputError
from k8slab.policies import Policy
lazy from k8slab.application.workloads.restorable import has_constraints
lazy from k8slab.datasets import Cluster, Workload
lazy from k8slab.datasets.kubernetes.missing_labels import label_notices
lazy from k8slab.orchestrator.services import Services

OWN_REPOSITORIES: Final = "which `Pod` and `Node` cannot express. Use the default repositories or SqlStorage"


def refuse_arrays(what: str, source: Cluster | Workload) -> None:
    """Raise InputError if the source has custom arrays."""
    if source.arrays:
        raise InputError(f"{what} has the arrays {', '.join(source.arrays)}, which an orchestrator cannot store")


def check_pods(pods: Workload, services: Services) -> list[str]:
    """Raise InputError for a pod that would run differently than it is written. Return the parts that are ignored."""
    refuse_arrays("workload", pods)
    if (name := pods.names.repeated()) is not None:
        raise InputError(f"two pods are named {name!r}; an orchestrator needs names that are unique across namespaces")
    in_gang = np.zeros(len(pods), dtype=np.bool_) if GANG not in pods.labels else pods.labels[GANG].codes >= 0
    ignored: dict[str, None] = {}
    spreads = any(score.name == "PodTopologySpread" for score, _ in services.scheduler.policy.profiles[0].scores)
    _, samples = np.unique(2 * pods.specs.codes + in_gang, return_index=True)
    for row in sorted(samples.tolist()):
        spec, subject = pods.specs[row] or PLAIN, f"pod {pods.names[row]!r} has"
        if services.columns is None and has_constraints(replace(spec, adjustments=(), owner=None, default_selector=())):
            raise InputError(f"{subject} scheduling constraints, {OWN_REPOSITORIES}")
        plugins = check_requirements(subject, spec, bool(in_gang[row]), services.scheduler.policy)
        ignored |= dict.fromkeys(f"{plugin} preferences (see policy=)" for plugin in plugins)
        if spec.default_selector and spreads:
            ignored["the default spread of Services and controllers (see apply)"] = None
    return list(ignored)


def warn_of_ignored(ignored: list[str], what: str) -> None:
    """Warn of the ignored parts of an input, if there are any."""
    if ignored:
        warn_of_input(f"The orchestrator ignores these parts of the {what}: {', '.join(ignored)}.")


def warn_of_missing_labels(specs: Codes[PodSpec], services: Services, added: Iterable[str] = ()) -> None:
    """Warn of the labels that these pods require and the nodes lack. `added` has the keys that nodes will get."""
    if services.columns is not None and (specs.codes >= 0).any():
        emit_warnings(label_notices(specs, {*services.columns.state.node_columns().labels, *added}, ()))


def check_requirements(subject: str, spec: PodSpec, in_gang: bool, policy: Policy) -> list[str]:
    """Raise InputError for a requirement that nothing would enforce. Return the plugins of unscored preferences.

    subject : the beginning of the message, such as "pod 'a' has"
    """
    unsupported = {"claims or disks": spec.claims, "scheduling gates": spec.gates, "a gang": in_gang}
    for what, is_used in unsupported.items():
        if is_used:
            raise InputError(f"{subject} {what}, which only a Simulation supports")
    profile = policy.profiles[0]
    filters, scores = {item.name for item in profile.filters}, {score.name for score, _ in profile.scores}
    for plugin, required, _ in _plugins(spec):
        if required and plugin not in filters:
            raise InputError(
                f"{subject} a constraint, but policy {profile.name!r} lacks the filter {plugin}. Use kube-default"
            )
    return [plugin for plugin, _, preferred in _plugins(spec) if preferred and plugin not in scores]


def _plugins(spec: PodSpec) -> Iterator[tuple[str, object, object]]:
    """Yield each plugin, with the requirements and the preferences of a pod that it evaluates."""
    yield "NodeName", spec.node_name, ()
    yield "NodePorts", spec.ports, ()
    yield "NodeAffinity", spec.node_selector or spec.node_required is not None, spec.node_preferred
    yield "InterPodAffinity", spec.affinity or spec.anti_affinity, spec.near_preferred or spec.far_preferred
    yield "PodTopologySpread", any(one.hard for one in spec.spread), any(not one.hard for one in spec.spread)
