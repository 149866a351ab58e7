"""The built-in policies: the default filters, and a factory for each name."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, Final

from k8slab.errors import InputError
from k8slab.policies import plugins
from k8slab.policies.node_plugins import shipped, stranded, stranded_0_2
from k8slab.policies.node_plugins.plugin import NodeScore
from k8slab.policies.policy import Policy
from k8slab.policies.preemption import DefaultPreemption
from k8slab.policies.ties import Ties
from k8slab.policies.versions import DEFAULT_LATER_PLUGINS, LaterPlugins
lazy from k8slab.policies.gpu_shapes import counted_shapes

_FIT: Final = plugins.NodeResourcesFit()
_SPREAD: Final = plugins.PodTopologySpread()
_POD_AFFINITY: Final = plugins.InterPodAffinity()
# kube-scheduler's default filters, in its order.
FILTERS: Final = (
    plugins.NodeUnschedulable(),
    plugins.NodeName(),
    plugins.TaintToleration(),
    plugins.NodeAffinity(),
    plugins.NodePorts(),
    _FIT,
    _SPREAD,
    _POD_AFFINITY,
)
Weights = Mapping[str, int] | None


def _kube_default(resources: Weights = None) -> Policy:
    scores = (
        (plugins.TaintToleration(), 3),
        (plugins.NodeAffinity(), 2),
        (_SPREAD, 2),
        (_POD_AFFINITY, 2),
        (plugins.NodeResourcesFit(plugins.LeastAllocated(resources)), 1),
        (plugins.BalancedAllocation(resources), 1),
        (plugins.ImageLocality(), 1),
    )
    base = _with_default_filters(
        "kube-default", "The default profile of kube-scheduler 1.34, which spreads pods.", scores
    )
    return replace(base, post_filter=DefaultPreemption(), follows_cluster=True, later_plugins=DEFAULT_LATER_PLUGINS)


def _single_score_factory(name: str, summary: str, plugin: Callable[..., Any]) -> Callable[..., Policy]:
    def make(resources: Weights = None) -> Policy:
        return _with_default_filters(name, summary, ((plugin(resources), 1),))

    return make


def _requested_to_capacity(
    resources: Weights = None, shape: Iterable[tuple[int, int]] = plugins.RequestedToCapacityRatio.shape
) -> Policy:
    plugin = plugins.RequestedToCapacityRatio(resources, tuple(shape))
    summary = "Piecewise linear score of utilization; by default highest near 70 %."
    return _with_default_filters("requested-to-capacity", summary, ((plugin, 1),))


def _with_default_filters(name: str, summary: str, scores: tuple[tuple[Any, float], ...]) -> Policy:
    ties: Ties = "random" if name in ("kube-default", "random") else "lowest"
    return Policy(name, summary, FILTERS, scores, ties, later_plugins=LaterPlugins(checks_features=True))


BUILT_IN: Final[dict[str, Callable[..., Policy]]] = {
    "kube-default": _kube_default,
    "least-allocated": _single_score_factory(
        "least-allocated", "Spreads: highest share of free CPU and memory.", plugins.LeastAllocated
    ),
    "most-allocated": _single_score_factory(
        "most-allocated", "Packs: highest share of allocated CPU and memory.", plugins.MostAllocated
    ),
    "requested-to-capacity": _requested_to_capacity,
    "balanced": _single_score_factory(
        "balanced", "Balances each node's CPU and memory utilization.", plugins.BalancedAllocation
    ),
    "best-fit": _single_score_factory(
        "best-fit", "Packs: least remaining capacity, normalized by the largest node.", plugins.BestFit
    ),
    "worst-fit": _single_score_factory(
        "worst-fit", "Spreads: most remaining capacity, normalized by the largest node.", plugins.WorstFit
    ),
    "first-fit": lambda: _with_default_filters("first-fit", "The first feasible node.", ()),
    "dot-product": _single_score_factory(
        "dot-product", "Best alignment with the free resources, normalized by the largest node.", plugins.DotProduct
    ),
    "random": lambda: _with_default_filters("random", "A feasible node chosen uniformly at random.", ()),
}


def _gpu_factory(name: str, summary: str, *scores: plugins.GpuScore) -> Callable[..., Policy]:
    """Return a factory for a policy of the FGD study, which tracks GPU devices and has at most one score."""

    def make(typical: Any = None, largest_cpu_milli: int | None = None, largest_gpus: int | None = None) -> Policy:
        shape_counts = None
        if typical is not None:
            shape_counts = counted_shapes(typical)
        devices = plugins.GpuDevices.for_score(
            next(iter(scores), None),
            typical=shape_counts,
            largest_cpu_milli=largest_cpu_milli,
            largest_gpus=largest_gpus,
        )
        weighted = tuple((score, 1.0) for score in scores)
        return Policy(name, summary, (*FILTERS, devices), weighted, "lowest" if scores else "random")

    return make


# From the study "Beware of Fragmentation". These policies are meaningless on clusters without GPUs, so `policy_names`
# omits them.
BUILT_IN_GPU: Final[dict[str, Callable[..., Policy]]] = {
    "fgd": _gpu_factory(
        "fgd", "Fragmentation gradient descent: least GPU fragmentation.", plugins.FragmentationGradient()
    ),
    "fgd-best-fit": _gpu_factory(
        "fgd-best-fit", "Least remaining CPU and GPU, normalized by the largest node.", plugins.GpuBestFit()
    ),
    "fgd-dot-product": _gpu_factory(
        "fgd-dot-product", "Smallest dot product of free and requested CPU and GPU.", plugins.GpuDotProduct()
    ),
    "fgd-gpu-packing": _gpu_factory(
        "fgd-gpu-packing", "Prefers used GPUs, then used nodes, then idle nodes.", plugins.GpuPacking()
    ),
    "fgd-gpu-clustering": _gpu_factory(
        "fgd-gpu-clustering", "Co-locates pods with the same kind of GPU request.", plugins.GpuClustering()
    ),
    "fgd-random": _gpu_factory("fgd-random", "A feasible node and GPU chosen at random."),
}


def _plugin_factory(name: str, summary: str, score: NodeScore) -> Callable[..., Policy]:
    return lambda: _with_default_filters(name, summary, ((score, 1),))


def _trimaran(target: float = 0.4) -> Policy:
    score = shipped.target_load_packing.with_parameters(target=target)
    if not 0 < target < 1:
        raise InputError(f"policy 'trimaran': target={target!r}; expected a share of CPU between 0 and 1, such as 0.4")
    summary = "Packs nodes up to a target of measured CPU usage, then spreads."
    return _with_default_filters("trimaran", summary, ((score, 1),))


def _stranded_factory(name: str, summary: str, score: NodeScore) -> Callable[..., Policy]:
    filters = (*FILTERS, plugins.GpuModelFit(), plugins.GpuDeviceFit())
    return lambda: Policy(name, summary, filters, ((score, 1),))


# Written with `node_score`. Each is compiled on first use, so `policy_names` omits them.
BUILT_IN_PLUGIN: Final[dict[str, Callable[..., Policy]]] = {
    "tetris": _plugin_factory("tetris", "Largest dot product of the request and the free resources.", shipped.tetris),
    "l2-norm": _plugin_factory("l2-norm", "Packs: smallest L2 norm of the remaining resources.", shipped.l2_norm),
    "cosine": _plugin_factory("cosine", "Smallest angle between the request and the free resources.", shipped.cosine),
    "trimaran": _trimaran,
    "least-stranded": _stranded_factory(
        "least-stranded",
        "Least GPU capacity lost to fragmentation and to a lack of CPU or memory.",
        stranded.least_stranded,
    ),
    "least-stranded-0.2": _stranded_factory(
        "least-stranded-0.2",
        "least-stranded as in release 0.2.0, which can spread small shares over idle GPUs.",
        stranded_0_2.least_stranded,
    ),
}
# The orchestrator's default. `policy_names` omits it, because that list is also the default comparison.
LEAST_USED: Final = _with_default_filters(
    "least-used",
    "Spreads: lowest mean of CPU and memory utilization, before the pod is added.",
    ((plugins.LeastUsed(), 1),),
)
FACTORIES: Final[dict[str, Callable[..., Policy]]] = {
    **BUILT_IN,
    LEAST_USED.name: lambda: LEAST_USED,
    **BUILT_IN_GPU,
    **BUILT_IN_PLUGIN,
}
ALL_POLICY_NAMES: Final = tuple(FACTORIES)
