"""The scores of the policies "tetris", "l2-norm", "cosine" and "trimaran", written with `node_score`.

The packing scores cover every resource that a node has, except pods, relative to the node's allocatable amount.
"""

import math
from typing import Any, Final

from k8slab.policies.node_plugins import stranded, stranded_0_2
from k8slab.policies.node_plugins.plugin import NodeScore, node_score


@node_score(name="Tetris")
def tetris(node: Any, pod: Any) -> float:
    """The dot product of the pod's request and the node's free resources."""
    score = 0.0
    for r in range(len(pod.request)):
        score += pod.request[r] * (node.free[r] / max(node.allocatable[r], 1.0) ** 2)
    return score


@node_score(name="L2Norm")
def l2_norm(node: Any, pod: Any) -> float:
    """Minus the squared length of the resources that would stay free."""
    score = 0.0
    for r in range(len(pod.request)):
        score -= ((node.free[r] - pod.request[r]) / max(node.allocatable[r], 1.0)) ** 2
    return score


@node_score(name="Cosine")
def cosine(node: Any, pod: Any) -> float:
    """The cosine of the angle between the pod's request and the node's free resources; 0 if either is zero."""
    dot = request_squared = free_squared = 0.0
    for r in range(len(pod.request)):
        scale = 1.0 / max(node.allocatable[r], 1.0)
        request, free = pod.request[r] * scale, node.free[r] * scale
        dot += request * free
        request_squared += request**2
        free_squared += free**2
    return dot / math.sqrt(request_squared * free_squared) if dot > 0.0 else 0.0


@node_score(name="LeastUsed")
def least_used(node: Any, pod: Any) -> float:
    """`plugins.LeastUsed`, for the compiled paths."""
    cpu: float = node.requested[0] / node.allocatable[0] if node.allocatable[0] > 0.0 else 1.0
    memory: float = node.requested[1] / node.allocatable[1] if node.allocatable[1] > 0.0 else 1.0
    return -(cpu + memory) / 2


@node_score(name="TargetLoadPacking")
def target_load_packing(node: Any, pod: Any, target: float = 0.4) -> float:
    """Packs nodes up to a target CPU usage, and spreads beyond it; 0 to 100.

    The score rises from 100 * target on an idle node to 100 at the target. Above it, the score falls from 100 * target
    to 0 on a full node. The pod is expected to use its request.
    """
    load: float = (node.usage_cpu_milli + pod.cpu_milli) / max(node.allocatable_cpu_milli, 1.0)
    if load <= target:
        return 100.0 * (target + (1.0 - target) * load / target)
    return 100.0 * target * max(1.0 - load, 0.0) / (1.0 - target)


@node_score(name="TargetLoadPacking")
def predicted_load_packing(
    node: Any, pod: Any, target_percent: float = 40.0, multiplier: float = 1.5, default_cpu_milli: float = 1000.0
) -> float:
    """`target_load_packing` as a scheduler profile has it, with an integer score and upstream's predicted usage.

    The pod is expected to use a multiple of its request, or a default amount if it has none.
    """
    predicted = math.floor(multiplier * pod.cpu_milli + 0.5) if pod.cpu_milli > 0.0 else default_cpu_milli
    percent: float = 100.0 * (node.usage_cpu_milli + predicted) / max(node.allocatable_cpu_milli, 1.0)
    if percent > 100.0:
        return 0.0
    if percent > target_percent:
        return math.floor(target_percent * (100.0 - percent) / (100.0 - target_percent) + 0.5)
    return math.floor((100.0 - target_percent) * percent / target_percent + target_percent + 0.5)


# The two versions of LeastStranded, and of TargetLoadPacking, have one name, and differ in the hash of their code.
SCORES: Final[tuple[NodeScore, ...]] = (
    tetris,
    l2_norm,
    cosine,
    target_load_packing,
    predicted_load_packing,
    stranded.least_stranded,
    stranded_0_2.least_stranded,
)
