"""GPU devices: which nodes have some free for a pod, and the six scores of the FGD study.

A score looks at the devices that the filter GpuDevices keeps in the snapshot. Where no node has
GPUs, or no pod asks any, filter and scores have nothing to say.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Floats
from k8slab.domain.columns import PodColumns
from k8slab.domain.devices import GPU_MEMORY, milli_units
from k8slab.errors import InputError
from k8slab.policies.plugins.base import Decision, Refusal
from k8slab.policies.plugins.gpu_fit import NO_DEVICES, WRONG_MODEL, GpuDeviceFit, has_accepted_model
from k8slab.policies.snapshot import Snapshot
from k8slab.validation import check_integer

CHOICES: Final = ("fullest", "fragmented", "random")


@dataclass(frozen=True)
class GpuDevices(GpuDeviceFit):
    """No node whose GPUs are each too full for the pod's share, or too few of them free, or of models it refuses.

    choice  : which GPU of the node a share gets: the "fullest" that has it, where least is "fragmented", or a
              "random" one, drawn by the seed
    typical : the pods that fragmentation and the measures of it have in mind, as `gpu_shapes.counted_shapes` gives
              them; of these the most frequent that make up 95 %. None for the pods to schedule.
    largest_cpu_milli, largest_gpus : what scores are in parts of; None for the cluster's largest node
    """

    choice: str = "fullest"
    typical: tuple[tuple[int, int, int, str, int], ...] | None = None
    largest_cpu_milli: int | None = None
    largest_gpus: int | None = None
    name = "GpuDevices"

    def __post_init__(self) -> None:
        if self.choice not in CHOICES:
            raise InputError(f"GpuDevices: choice={self.choice!r} is none of {', '.join(map(repr, CHOICES))}")
        for what in ("largest_cpu_milli", "largest_gpus"):
            given = getattr(self, what)
            if given is not None:
                object.__setattr__(self, what, check_integer(given, f"GpuDevices: {what}", 1))

    @classmethod
    def for_score(cls, score: object, **arguments: Any) -> GpuDevices:
        """As the study's policy of this score chooses devices; of none, at random."""
        gradient = isinstance(score, FragmentationGradient)
        return cls("fragmented" if gradient else "random" if score is None else "fullest", **arguments)

    def arguments(self) -> dict[str, Any]:
        """What decides, as far as it was said."""
        return {field.name: value for field in fields(self) if (value := getattr(self, field.name)) is not None}

    def prepare(self, snapshot: Snapshot) -> None:
        """Let the snapshot keep its nodes' devices. Raises InputError for pods that ask memory of shared GPUs."""
        from k8slab.policies.devices import DeviceTable

        names = snapshot.nodes.schema.names
        if GPU_MEMORY in names:
            _refuse_memory(snapshot.pods, names.index(GPU_MEMORY))
        if milli_units(names).any():
            snapshot.devices = DeviceTable(snapshot, self)

    def refuse(self, decision: Decision) -> Sequence[Refusal]:
        """The nodes of other models, for good, and those without devices to give."""
        accepted = has_accepted_model(decision.nodes, decision.pods, decision.pod)
        free = decision.snapshot.devices.fits(decision.pod, decision.rows)
        return [Refusal(WRONG_MODEL, ~accepted, final=True), Refusal(NO_DEVICES, accepted & ~free)]


def _refuse_memory(pods: PodColumns, resource: int) -> None:
    # The study's fragmentation is of milli: what a share of memory leaves to others it can't tell.
    asked = pods.requests[:, resource]
    for pod in np.flatnonzero(asked)[:1].tolist():
        raise InputError(
            f"pod {pods.names[pod]!r} requests {int(asked[pod]):,} of {GPU_MEMORY}, and GpuDevices knows GPUs by milli "
            f"alone: wanted gpu_milli or nvidia.com/gpu, or a policy without GpuDevices, such as kube-default"
        )


@dataclass(frozen=True)
class GpuScore:
    """One of the FGD study's scores, 0..100.

    kernel : the name of its number in k8slab.kernels.scheduling.gpu, where it is computed and told
    """

    name = ""
    kernel = ""
    highest = 100.0

    def idle(self, snapshot: Snapshot) -> bool:
        """Whether the policy lacks GpuDevices, or there are no GPUs."""
        return not hasattr(snapshot.devices, "scores")

    def passes_over(self, decision: Decision) -> bool:
        """Whether the policy lacks GpuDevices, or there are no GPUs."""
        return self.idle(decision.snapshot)

    def raw(self, decision: Decision) -> Floats:
        """The integer score."""
        from k8slab.kernels.scheduling import gpu

        score = decision.snapshot.devices.scores(decision.pod, getattr(gpu, self.kernel))
        return np.asarray(decision.at(score), dtype=np.float64)

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """The raw score: it is on its scale already."""
        return raw

    def arguments(self) -> dict[str, Any]:
        """Nothing: there is one way to compute it."""
        return {}


@dataclass(frozen=True)
class FragmentationGradient(GpuScore):
    """Prefers the node where the pod puts least of the GPUs out of typical pods' reach."""

    name = "FragmentationGradient"
    kernel = "FGD"


@dataclass(frozen=True)
class GpuBestFit(GpuScore):
    """Prefers the node where least cpu and GPU is left, in parts of the largest node."""

    name = "GpuBestFit"
    kernel = "BEST_FIT"


@dataclass(frozen=True)
class GpuDotProduct(GpuScore):
    """Prefers the smallest product of free and asked cpu and GPU."""

    name = "GpuDotProduct"
    kernel = "DOT_PRODUCT"


@dataclass(frozen=True)
class GpuPacking(GpuScore):
    """Prefers GPUs in use, then nodes in use, then idle nodes."""

    name = "GpuPacking"
    kernel = "PACKING"


@dataclass(frozen=True)
class GpuClustering(GpuScore):
    """Prefers nodes whose pods ask alike of GPUs."""

    name = "GpuClustering"
    kernel = "CLUSTERING"


GPU_SCORES: Final = (FragmentationGradient, GpuBestFit, GpuDotProduct, GpuPacking, GpuClustering)
