"""GPU request shapes in the kernels' format, and the target workload against which fragmentation is measured.

A shape is what matters of a pod's request: its CPU, its GPUs and the GPU models that it accepts. The target workload,
which the code calls `typical`, is the most frequent shapes with their numbers of pods.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.devices import MAX_DEVICES, MILLI_PER_GPU, SPEC_LABEL, milli_units
from k8slab.domain.cluster.resources import CPU
from k8slab.errors import InputError
from k8slab.files.data_frames import as_pandas
from k8slab.kernels.scheduling.gpu import PodShapes, TypicalPods
from k8slab.policies.selection.classes import number_distinct_rows
from k8slab.units import counted

TYPICAL_PERCENT: Final = 95

Shape = tuple[int, int, int, str]  # mCPU, milli per device, devices, accepted models joined by |
ShapeCount = tuple[int, int, int, str, int]  # a shape and its number of pods


def accepted_models(spec: str) -> list[str]:
    """Split a list of models such as "T4|P100". An empty result means that any model is accepted."""
    return [model for model in spec.split("|") if model]


@lru_cache(maxsize=4096)
def shape_of(cpu: int, milli: int, spec: str | None) -> Shape:
    """Return the shape of a request for mCPU and milli-GPU, which is a share of one GPU or whole GPUs.

    >>> shape_of(4000, 460, "T4||P100"), shape_of(4000, 2000, None), shape_of(4000, 0, "T4")
    ((4000, 460, 1, 'T4|P100'), (4000, 1000, 2, ''), (4000, 0, 0, ''))
    """
    return (
        cpu,
        min(milli, MILLI_PER_GPU),
        -(-milli // MILLI_PER_GPU),  # division that rounds up
        "|".join(accepted_models(spec or "")) if milli else "",
    )


def to_kernel_shapes(shapes: Sequence[Shape], models: Sequence[str]) -> PodShapes:
    """Convert shapes to the kernels' arrays."""
    accepts = [[not spec or model in accepted_models(spec) for model in models] for *_, spec in shapes]
    cpu, milli, devices = (np.array([shape[part] for shape in shapes], dtype=np.int64) for part in range(3))
    return PodShapes(cpu, milli, devices, np.array(accepts, dtype=np.bool_).reshape(len(shapes), len(models)))


def most_frequent(counts: Iterable[tuple[Shape, int]]) -> list[tuple[Shape, int]]:
    """Return the most frequent shapes, with their pod counts, until they cover 95 % of the pods."""
    ranked = sorted(((count, shape) for shape, count in counts), reverse=True)
    pods = sum(count for count, _ in ranked)
    frequent: list[tuple[Shape, int]] = []
    covered = 0
    for count, shape in ranked:
        if 100 * covered >= TYPICAL_PERCENT * pods:
            break
        frequent.append((shape, count))
        covered += count
    return frequent


def count_pods_by_shape(shapes: Sequence[Shape], pod_shape: Ints) -> list[tuple[Shape, int]]:
    """Return each shape in use with its pod count. `pod_shape` is int64[P], indices into `shapes`."""
    return [(shapes[row], count) for row, count in Counter(pod_shape.tolist()).items()]


def counted_shapes(typical: Any) -> tuple[ShapeCount, ...]:
    """Count the pods of each GPU request shape.

    Parameters
    ----------
    typical : Workload, iterable of tuple, or pandas.DataFrame
        A workload, or rows in the format of the result, such as the frame from `analysis.fgd.gpu.gpu_failures`.

    Returns
    -------
    tuple of tuple
        Rows of (mCPU, milli per GPU, GPUs, accepted models joined by "|", pods).

    Raises
    ------
    InputError
        If `typical` has another type, or a row is not a valid request.
    """
    if hasattr(typical, "requests"):
        return tuple(sorted((*shape, count) for shape, count in Counter(pod_shapes(typical)).items()))
    typical = as_pandas(typical)
    rows = typical.itertuples(index=False) if hasattr(typical, "itertuples") else typical
    try:
        return tuple(_checked_shape(*row) for row in rows)
    except InputError:
        raise
    except (TypeError, ValueError, OverflowError) as error:
        raise InputError(
            f"typical={typical!r}: expected a Workload, or rows of (mCPU, milli per GPU, GPUs, models, pods)"
        ) from error


def _checked_shape(cpu: int, milli: int, devices: int, models: str | None, pods: int) -> ShapeCount:
    row = (int(cpu), int(milli), int(devices), "|".join(accepted_models(models or "")), int(pods))
    cpu, milli, devices, _, pods = row
    no_gpu = milli == devices == 0
    is_shared_gpu = 0 < milli < MILLI_PER_GPU and devices == 1
    is_whole_gpus = milli == MILLI_PER_GPU and 0 < devices <= MAX_DEVICES
    if cpu < 0 or pods < 1 or not (no_gpu or is_shared_gpu or is_whole_gpus):
        raise InputError(
            f"typical: invalid row of {cpu:,} mCPU, {milli:,} milli per GPU, {counted(devices, 'GPU')} and "
            f"{counted(pods, 'pod')}; expected at least 1 pod, with no GPU, a share of one GPU "
            f"(1 to {MILLI_PER_GPU - 1} milli) or up to {MAX_DEVICES} whole GPUs ({MILLI_PER_GPU} milli each)"
        )
    return row


def pod_shapes(pods: Any) -> list[Shape]:
    """Return each pod's shape, for PodColumns or a Workload. Raises InputError for requests like 1.5 GPUs."""
    shapes, rows = distinct_shapes(pods)
    return [shapes[row] for row in rows.tolist()]


def distinct_shapes(pods: Any) -> tuple[list[Shape], Ints]:
    """Return the shape of each distinct request, in order of appearance, and each pod's index, int64[P], into them."""
    if not len(pods):
        return [], np.zeros(0, dtype=np.int64)
    names = pods.schema.names
    milli = pods.requests @ milli_units(names)
    fractional = (milli > MILLI_PER_GPU) & (milli % MILLI_PER_GPU > 0)
    if fractional.any():
        row = int(np.argmax(fractional))
        raise InputError(
            f"pod {pods.names[row]!r} requests {int(milli[row]):,} milli-GPU; expected a share of one GPU, up to "
            f"{MILLI_PER_GPU:,}, or whole GPUs"
        )
    specs = pods.labels.get(SPEC_LABEL) or Codes.none(len(pods))
    cpu = pods.requests[:, names.index(CPU)]
    request_of_pod, first_pod = number_distinct_rows([cpu, milli, specs.codes])
    # The distinct requests are numbered in sorted order. List them in the order of their first pods.
    by_appearance = first_pod.argsort()
    pods_in_order = first_pod[by_appearance]
    requests = cpu[pods_in_order].tolist(), milli[pods_in_order].tolist(), specs.take(pods_in_order).to_array().tolist()
    shapes = list(map(shape_of, *requests, strict=False))
    position_of_request = by_appearance.argsort()  # The inverse permutation.
    return shapes, position_of_request[request_of_pod]


def build_typical(frequent: Sequence[tuple[Shape, int]], pods: int, models: Sequence[str]) -> TypicalPods:
    """Build the target workload and its exact lookup tables; see k8slab.kernels.scheduling.gpu.

    frequent : the selected shapes, with their pod counts
    pods     : the total number of pods, including those of other shapes
    """
    shapes = to_kernel_shapes([shape for shape, _ in frequent], models)
    number = np.array([count for _, count in frequent], dtype=np.int64)
    total = int(number.sum())
    # A shape's weight is its share of the selected pods. Both branches equal number / total except for rounding, which
    # can decide ties between nodes: the share of all pods is computed first, and is rescaled if shapes were left out.
    weight = number / pods if total == pods else (number / pods) / (total / pods)
    # The steps are the distinct requests in ascending order. All free amounts from one step up to the next fit the same
    # shapes, so the lookup tables need only one entry for each step.
    cpu_steps = np.unique(shapes.cpu)
    milli_steps = np.unique(shapes.milli[shapes.milli > 0])
    # Each table has a row for each step or number of devices, and a column for each shape: whether that much suffices.
    below_every_request = np.zeros(len(frequent), dtype=np.bool_)
    enough_cpu = np.vstack([below_every_request, cpu_steps[:, None] >= shapes.cpu])
    enough_milli = np.vstack([below_every_request, milli_steps[:, None] >= shapes.milli])
    enough_devices = np.arange(MAX_DEVICES + 1)[:, None] >= shapes.devices
    # For each free amount from 0 to 1000 milli-GPU, its row in `enough_milli`.
    step_of_milli = np.searchsorted(milli_steps, np.arange(MILLI_PER_GPU + 1), side="right")

    single_gpu_pods = (shapes.devices == 1) * number
    multi_gpu_pods = (shapes.devices > 1) * number
    fitting_single = _count_fitting(shapes.accepts, enough_cpu, enough_milli, single_gpu_pods)
    fitting_multi = _count_fitting(shapes.accepts, enough_cpu, enough_devices, multi_gpu_pods)
    return TypicalPods(shapes, weight, number, total, cpu_steps, step_of_milli, fitting_single, fitting_multi)


def _count_fitting(accepts: Mask, enough_cpu: Mask, enough_gpu: Mask, pods_by_shape: Ints) -> Ints:
    """Return int64[model, CPU step, GPU step]: the number of pods that fit a node with that model and those amounts.

    accepts       : bool[shape, model]
    enough_cpu    : bool[CPU step, shape]
    enough_gpu    : bool[GPU step, shape]
    pods_by_shape : int64[shape]
    """
    fits_model_and_cpu = accepts.T[:, None] & enough_cpu  # [model, CPU step, shape]
    # Counts of pods are exact in float64, whose matrix product is much faster than that of integers.
    pods_that_fit_gpu = enough_gpu * pods_by_shape.astype(np.float64)  # [GPU step, shape]
    # The product sums over the shapes.
    fitting: Ints = (fits_model_and_cpu @ pods_that_fit_gpu.T).astype(np.int64, order="C")
    return fitting
