"""The GPU device filter and the scores of the FGD study.

The scores read the device table that the GpuDevices filter adds to the snapshot. They have no effect if no node has
GPUs or no pod requests one.
"""

from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Floats
from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.cluster.devices import GPU_MEMORY, milli_units
from k8slab.errors import InputError
from k8slab.policies.plugins.base import Decision, Rejection
from k8slab.policies.plugins.gpu_fit import NO_DEVICES, WRONG_MODEL, GpuDeviceFit, has_accepted_model
from k8slab.policies.snapshot import SchedulingSnapshot
from k8slab.validation import check_integer
lazy from k8slab.kernels.scheduling import gpu
lazy from k8slab.policies.devices import DeviceTable

CHOICES: Final = ("fullest", "fragmented", "random")


@dataclass(frozen=True)
class GpuDevices(GpuDeviceFit):
    """The filter of the FGD policies, which also chooses each pod's devices.

    It rejects nodes where no single GPU fits the pod's share, too few GPUs are idle, or the pod does not accept the GPU
    model.

    Parameters
    ----------
    choice : {"fullest", "fragmented", "random"}, default "fullest"
        The GPU that a share gets: the fullest that fits, the one that minimizes fragmentation, or a random one
        determined by the seed.
    typical : tuple of tuple, optional
        The target workload for fragmentation, as returned by `gpu_shapes.counted_shapes`. Its most frequent shapes,
        covering 95 % of the pods, are used. By default the pods to schedule.
    largest_cpu_milli : int, optional
        The mCPU by which scores are normalized. By default that of the cluster's largest node.
    largest_gpus : int, optional
        The number of GPUs by which scores are normalized. By default that of the cluster's largest node.

    Raises
    ------
    InputError
        If `choice` is unknown, or a node size is not a positive integer.
    """

    choice: str = "fullest"
    typical: tuple[tuple[int, int, int, str, int], ...] | None = None
    largest_cpu_milli: int | None = None
    largest_gpus: int | None = None
    name = "GpuDevices"

    def __post_init__(self) -> None:
        if self.choice not in CHOICES:
            raise InputError(f"GpuDevices: choice={self.choice!r} is not one of {', '.join(map(repr, CHOICES))}")
        for field_name in ("largest_cpu_milli", "largest_gpus"):
            value = getattr(self, field_name)
            if value is not None:
                object.__setattr__(self, field_name, check_integer(value, f"GpuDevices: {field_name}", 1))

    @classmethod
    def for_score(cls, score: object, **arguments: Any) -> GpuDevices:
        """Create the filter with the device choice that the study pairs with a score.

        Parameters
        ----------
        score : GpuScore or None
            FragmentationGradient selects "fragmented", None selects "random", and any other score selects "fullest".
        **arguments
            The other constructor arguments.

        Returns
        -------
        GpuDevices
        """
        gradient = isinstance(score, FragmentationGradient)
        return cls("fragmented" if gradient else "random" if score is None else "fullest", **arguments)

    def arguments(self) -> dict[str, Any]:
        """Return the settings that are not None, for manifests."""
        return {field.name: value for field in fields(self) if (value := getattr(self, field.name)) is not None}

    def prepare(self, snapshot: SchedulingSnapshot) -> None:
        """Make a snapshot track its nodes' devices.

        Parameters
        ----------
        snapshot : SchedulingSnapshot
            The snapshot, whose `devices` attribute is set if the schema has GPUs.

        Raises
        ------
        InputError
            If a pod requests a share of GPU memory.
        """
        names = snapshot.nodes.schema.names
        if GPU_MEMORY in names:
            _reject_memory_requests(snapshot.pods, names.index(GPU_MEMORY))
        if milli_units(names).any():
            snapshot.devices = DeviceTable(snapshot, self)

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Reject the nodes with the wrong GPU model, which is unresolvable, and those without free devices.

        Parameters
        ----------
        decision : Decision
            The pod and the nodes.

        Returns
        -------
        sequence of Rejection
        """
        accepted = has_accepted_model(decision.nodes, decision.pods, decision.pod)
        free = decision.snapshot.devices.fits(decision.pod, decision.rows)
        return [Rejection(WRONG_MODEL, ~accepted, final=True), Rejection(NO_DEVICES, accepted & ~free)]


def _reject_memory_requests(pods: PodColumns, resource: int) -> None:
    # The study defines fragmentation in milli-GPU, so it cannot account for a share of GPU memory.
    requested = pods.requests[:, resource]
    if requested.any():
        pod = np.flatnonzero(requested).item(0)
        raise InputError(
            f"pod {pods.names[pod]!r} requests {int(requested[pod]):,} of {GPU_MEMORY}, but GpuDevices supports only "
            "milli-GPU. Request gpu_milli or nvidia.com/gpu, or use a policy without GpuDevices, such as kube-default."
        )


@dataclass(frozen=True)
class GpuScore:
    """The base class of the FGD study's scores, from 0 to 100.

    Attributes
    ----------
    kernel : str
        The name of the constant that selects this score in k8slab.kernels.scheduling.gpu, which documents the formula.
    """

    name = ""
    kernel = ""
    highest = 100.0

    def idle(self, snapshot: SchedulingSnapshot) -> bool:
        """Return whether the policy lacks GpuDevices, or there are no GPUs."""
        return not hasattr(snapshot.devices, "scores")

    def passes_over(self, decision: Decision) -> bool:
        """Return whether the policy lacks GpuDevices, or there are no GPUs."""
        return self.idle(decision.snapshot)

    def raw(self, decision: Decision) -> Floats:
        """Return each node's integer score."""
        score = decision.snapshot.devices.scores(decision.pod, getattr(gpu, self.kernel))
        return np.asarray(decision.at(score), dtype=np.float64)

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Return the raw score, which is already on the final scale."""
        return raw

    def arguments(self) -> dict[str, Any]:
        """Return no settings."""
        return {}


@dataclass(frozen=True)
class FragmentationGradient(GpuScore):
    """Prefers the node where the pod adds the least GPU fragmentation for the target workload."""

    name = "FragmentationGradient"
    kernel = "FGD"


@dataclass(frozen=True)
class GpuBestFit(GpuScore):
    """Prefers the node with the least remaining CPU and GPU, normalized by the largest node."""

    name = "GpuBestFit"
    kernel = "BEST_FIT"


@dataclass(frozen=True)
class GpuDotProduct(GpuScore):
    """Prefers the node with the smallest dot product of free and requested CPU and GPU."""

    name = "GpuDotProduct"
    kernel = "DOT_PRODUCT"


@dataclass(frozen=True)
class GpuPacking(GpuScore):
    """Prefers GPUs in use, then nodes in use, then idle nodes."""

    name = "GpuPacking"
    kernel = "PACKING"


@dataclass(frozen=True)
class GpuClustering(GpuScore):
    """Prefers nodes whose pods have the same kind of GPU request."""

    name = "GpuClustering"
    kernel = "CLUSTERING"


GPU_SCORES: Final = (FragmentationGradient, GpuBestFit, GpuDotProduct, GpuPacking, GpuClustering)
