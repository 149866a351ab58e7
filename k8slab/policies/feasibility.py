"""Constraints that belong to the cluster and the workload, and so apply under every policy.

A run uses an effective policy: the caller's policy plus the filters that its input needs. Input
without GPU sharing, GPU model constraints, volumes or resource claims needs none.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final, Literal, NamedTuple, Protocol

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.api_objects import ApiObjects
from k8slab.domain.cluster.columns import Codes, NodeColumns, PodColumns
from k8slab.domain.cluster.devices import (
    MAX_DEVICES,
    MILLI_PER_GPU,
    MILLI_PER_UNIT,
    SLICE_LABEL,
    SLICING_LABEL,
    SPEC_LABEL,
    device_requests,
    has_device_resources,
    milli_units,
)
from k8slab.domain.cluster.overcommit import SizedNodes
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.cluster.resources import ResourceSchema, is_extended
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.domain.ports import ClusterStatePort
from k8slab.errors import UnknownName
from k8slab.policies.claims.filters import VOLUME_FILTERS, ClaimFilter, DynamicResources
from k8slab.policies.filtering import FilterResult
from k8slab.policies.plugins import (
    Decision,
    Filter,
    GpuDeviceFit,
    GpuDevices,
    GpuModelFit,
    InterPodAffinity,
    NodeDeclaredFeatures,
    NodeResourcesFit,
    PodTopologySpread,
)
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import SchedulingSnapshot

GpuModel = Literal["devices", "pooled"]
GPU_MODELS: Final[tuple[GpuModel, ...]] = ("devices", "pooled")


class PodsLike(Protocol):
    """The columns that `Workload` and `PodColumns` have in common."""

    @property
    def schema(self) -> ResourceSchema: ...
    @property
    def requests(self) -> Ints: ...
    @property
    def labels(self) -> Mapping[str, Codes[str]]: ...
    @property
    def specs(self) -> Codes[PodSpec]: ...


class ClusterLike(SizedNodes, Protocol):
    """The parts of a `Cluster` that decide which constraints apply."""

    @property
    def bound(self) -> PodsLike | None: ...
    @property
    def nominated(self) -> PodsLike | None: ...
    @property
    def objects(self) -> ApiObjects: ...


class GpuConstraints(NamedTuple):
    """Whether some pod shares a GPU, and whether some pod accepts only certain GPU models."""

    sharing: bool
    models: bool

    @classmethod
    def from_pods(cls, node_labels: Mapping[str, Codes[str]], pod_sets: Iterable[PodsLike | None]) -> GpuConstraints:
        """Find the constraints of these pods on nodes with these labels."""
        sharing = models = False
        for pods in pod_sets:
            if pods is None or not has_device_resources(pods.schema.names):
                continue
            requests_gpu = device_requests(pods.schema.names, pods.requests) > 0
            milli = _milli(pods)
            sliced = SLICING_LABEL in node_labels or SLICE_LABEL in pods.labels
            # A pod with a GPU request but no milli-GPU asks only for GPU memory.
            is_share = sliced | (milli == 0) | (milli % MILLI_PER_GPU > 0)
            sharing |= bool((requests_gpu & is_share).any())
            if (specs := pods.labels.get(SPEC_LABEL)) is not None:
                # By label value. The final False is for code -1, a pod without the label.
                names_models = np.array([*map(bool, specs.values), False])
                models |= bool(names_models[specs.codes[requests_gpu]].any())
        return cls(sharing, models)


NO_GPUS: Final = GpuConstraints(sharing=False, models=False)


def check_gpu_model(name: object) -> GpuModel:
    """Return the name of a GPU model option. Raises UnknownName for any other value."""
    if name not in GPU_MODELS:
        raise UnknownName("gpu_model", str(name), GPU_MODELS)
    return "pooled" if name == "pooled" else "devices"


def chooses_gpus(policy: Policy) -> bool:
    """Return whether a policy decides itself which GPUs of a node a pod gets."""
    return policy._gpu_chooser() is not None or "GpuDevices" in policy.plugin_names


def effective_policy(policy: Policy, gpu_model: GpuModel, cluster: ClusterLike, *workloads: PodsLike) -> Policy:
    """Return the policy with the filters that the cluster and the workloads need."""
    pod_sets = [pods for pods in (*workloads, cluster.bound, cluster.nominated) if pods is not None]
    claims = bool(cluster.objects.claims) or any(spec.claims for pods in pod_sets for spec in pods.specs.values)
    gpus = NO_GPUS if gpu_model == "pooled" else _constraints(cluster, *workloads)
    if chooses_gpus(policy):
        _warn_of_other_devices(policy, workloads)
    if not any(spec.node_features for pods in pod_sets for spec in pods.specs.values):
        policy = policy.map_profiles(without_feature_filter)
    return with_required_filters(policy, claims=claims, gpus=gpus)


def without_feature_filter(profile: Policy) -> Policy:
    """Return a profile without NodeDeclaredFeatures. Few pods need it, and it rules out compiled preemption."""
    filters = tuple(item for item in profile.filters if not isinstance(item, NodeDeclaredFeatures))
    return profile if len(filters) == len(profile.filters) else replace(profile, filters=filters)


def _warn_of_other_devices(policy: Policy, workloads: Iterable[PodsLike]) -> None:
    """Warn if a policy for GPUs sees none, because the pods request their devices under other names."""
    names = {pods.schema.names[row] for pods in workloads for row in np.flatnonzero(pods.requests.any(axis=0))}
    if not has_device_resources(sorted(names)) and (others := sorted(filter(is_extended, names))):
        message = (
            f"Policy {policy.name!r} packs only the resources {', '.join(MILLI_PER_UNIT)}, which no pod requests. "
            f"Its scores ignore {', '.join(others)}."
        )
        emit_warnings([Notice("unscored-devices", message)])


def policy_for_state(policy: Policy, state: ClusterStatePort | None, *, claims: bool = False) -> Policy:
    """Return the policy with the filters that any future pod of a live state may need.

    With `claims`, the filters for volumes and resource claims are added even if the state has no claims yet.
    """
    has_gpus = state is not None and has_device_resources(state.schema.names)
    claims = claims or (state is not None and bool(state.objects.claims))
    return with_required_filters(policy, claims=claims, gpus=GpuConstraints(has_gpus, has_gpus))


def with_required_filters(policy: Policy, *, claims: bool = False, gpus: GpuConstraints = NO_GPUS) -> Policy:
    """Return the policy with the filters for volumes and resource claims, in kube-scheduler's order, and for GPUs."""
    return policy.map_profiles(lambda one: _with_gpu_filters(_with_claim_filters(one) if claims else one, gpus))


def _with_gpu_filters(policy: Policy, gpus: GpuConstraints) -> Policy:
    filters = list(policy.filters)
    if gpus.models and not any(isinstance(item, GpuModelFit) for item in filters):
        # Before the resource check, so that preemption skips nodes of the wrong model.
        fit_position = next((index for index, item in enumerate(filters) if isinstance(item, NodeResourcesFit)), 0)
        filters.insert(fit_position, GpuModelFit())
    if gpus.sharing and not tracks_devices(policy):
        filters.append(GpuDeviceFit())
    return policy if len(filters) == len(policy.filters) else replace(policy, filters=tuple(filters))


def _with_claim_filters(policy: Policy) -> Policy:
    filters = policy.filters
    if any(isinstance(item, ClaimFilter) for item in filters):
        return policy
    # The volume filters go before the first inter-pod filter, or at the end.
    later = (index for index, item in enumerate(filters) if isinstance(item, PodTopologySpread | InterPodAffinity))
    split = next(later, len(filters))
    volume_filters = (kind() for kind in VOLUME_FILTERS)
    filters = (*filters[:split], *volume_filters, *filters[split:], DynamicResources())
    # NodeDeclaredFeatures stays last.
    return replace(policy, filters=tuple(sorted(filters, key=lambda item: isinstance(item, NodeDeclaredFeatures))))


def tracks_devices(policy: Policy) -> bool:
    """Return whether a policy checks each GPU separately."""
    return any(isinstance(item, GpuDeviceFit) for item in policy.filters)


def with_pooled_gpus(policy: Policy, cluster: ClusterLike, *workloads: PodsLike) -> Policy:
    """Return a policy whose filters accept the same nodes, without tracking devices if no pod shares a GPU.

    A node has enough idle GPUs for a request of whole GPUs exactly if the node's total suffices. Use only the filters
    of the result, because GPU scores need the devices.
    """
    if not any(map(tracks_devices, policy.profiles)):
        return policy
    gpus = _constraints(cluster, *workloads)
    return policy if gpus.sharing else policy.map_profiles(lambda profile: _without_device_filter(profile, gpus))


def _without_device_filter(profile: Policy, gpus: GpuConstraints) -> Policy:
    """Return a profile without its device filter, if the remaining filters check the GPU totals and the models."""
    fit_filters = [item for item in profile.filters if type(item) is NodeResourcesFit]
    checks_totals = any(not (item.ignored or item.ignored_groups) for item in fit_filters)
    # GpuDevices also checks the model.
    checks_models = any(type(item) is GpuModelFit for item in profile.filters)
    if not checks_totals or (gpus.models and not checks_models):
        return profile
    filters = tuple(item for item in profile.filters if type(item) not in (GpuDeviceFit, GpuDevices))
    return replace(profile, filters=filters)


def gpu_filters(policy: Policy) -> list[Filter]:
    """Return a policy's filters for GPU devices and GPU models."""
    return [item for item in policy.filters if isinstance(item, GpuDeviceFit | GpuModelFit)]


def gpu_feasible(policy: Policy, nodes: NodeColumns, pods: PodColumns) -> Mask:
    """Return which nodes, bool[N], pass a policy's GPU filters for the first of `pods`."""
    filters = gpu_filters(policy)
    return FilterResult.compute(filters, Decision.on(SchedulingSnapshot(nodes, pods, filters), 0)).feasible


def gpu_model_matters(cluster: ClusterLike, workload: PodsLike) -> bool:
    """Return whether the "devices" and "pooled" models can give different results for this input."""
    return any(_constraints(cluster, workload))


def suits_fgd(cluster: ClusterLike, workload: PodsLike) -> bool:
    """Return whether the workload shares GPUs, and the FGD policies accept its requests and the cluster."""
    max_gpus_per_node = int((milli_units(cluster.schema.names) @ cluster.allocatable).max(initial=0)) // MILLI_PER_GPU
    requests = [_milli(pods) for pods in (workload, cluster.bound, cluster.nominated) if pods is not None]
    workload_milli = requests[0]
    if not 0 < max_gpus_per_node <= MAX_DEVICES:
        return False
    if not (workload_milli % MILLI_PER_GPU).any():
        return False  # No pod requests a fraction of a GPU.
    if not np.array_equal(workload_milli, device_requests(workload.schema.names, workload.requests)):
        return False  # Some pod requests GPU memory.
    # The FGD policies do not accept a request such as 1.5 GPUs.
    return not any((milli[milli > MILLI_PER_GPU] % MILLI_PER_GPU).any() for milli in requests)


def _constraints(cluster: ClusterLike, *workloads: PodsLike) -> GpuConstraints:
    return GpuConstraints.from_pods(cluster.labels, (*workloads, cluster.bound, cluster.nominated))


def _milli(pods: PodsLike) -> Ints:
    return pods.requests @ milli_units(pods.schema.names)
