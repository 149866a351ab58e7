"""Columns of the frames for GPU fragmentation and the FGD study."""

from typing import Final

from k8slab.analysis.frames.column import POLICY, SEED, Column

_FAILED_SHAPES: Final = (
    Column("cpu_milli", "int64", "milli", "CPU request of one pod"),
    Column("gpu_milli", "int64", "milli", "request per GPU; 0 for pods without GPUs"),
    Column("gpus", "int64", "count", "number of GPUs requested"),
    Column("models", "string", "", "allowed GPU models, joined by |; empty if any model is allowed"),
    Column("pods", "int64", "count", "unschedulable pods of this shape"),
)
_RUN_KEY: Final = (Column("trace", "string", "", "name of the pod trace"), POLICY, SEED)

REPRODUCING: Final[dict[str, tuple[Column, ...]]] = {
    # k8slab.analysis.fgd.gpu.gpu_curves: one row per pod, in arrival order.
    "gpu.curves": (
        Column("pod", "string", "", "pod that has just arrived"),
        Column("arrived_percent", "float64", "percent", "cumulative GPU demand as a share of GPU capacity"),
        Column("allocated_percent", "float64", "percent", "allocated share of GPU capacity"),
        Column(
            "fragmented_percent",
            "float64",
            "percent",
            "share of GPU capacity that is idle but unusable by typical pods",
        ),
        Column("fragmented_of_idle_percent", "float64", "percent", "fragmented share of idle GPU capacity"),
    ),
    # k8slab.analysis.fgd.gpu.gpu_classes: one row per fragmentation class.
    "gpu.classes": (
        Column("class", "string", "", "fragmentation class: whether a typical pod can use idle GPUs, and if not, why"),
        Column("meaning", "string", "", "description of the class"),
        Column("gpus", "float64", "GPUs", "idle GPUs in this class, averaged over the typical pods"),
        Column("of_idle_percent", "float64", "percent", "gpus as a share of all idle GPUs"),
    ),
    # k8slab.analysis.fgd.gpu.gpu_failures: one row per shape of unschedulable pods, most frequent first.
    "gpu.failures": _FAILED_SHAPES,
    # Reproduction.results: one row per run, with the columns of the published by_seed.csv.
    "reproduction.results": (
        *_RUN_KEY,
        *(
            Column(
                f"alloc_{load}",
                "float64",
                "% of GPUs",
                f"allocated GPUs at load {load} %; missing if no pod arrived near this load",
            )
            for load in (100, 130)
        ),
        *(
            Column(f"frag_amount_{load}", "float64", "% of GPUs", f"fragmented at load {load} %")
            for load in (50, 100, 130)
        ),
        *(
            Column(f"frag_ratio_{load}", "float64", "% of idle GPUs", f"fragmented at load {load} %")
            for load in (50, 100, 130)
        ),
        Column("failed_pods", "int64", "count", "unschedulable pods"),
        Column("failed_pods_by_100", "int64", "count", "unschedulable pods that arrived at a load of up to 100 %"),
        Column("pods_submitted", "int64", "count", "pods that arrived"),
    ),
    # Reproduction.curves: one row per run and load.
    "reproduction.curves": (
        *_RUN_KEY,
        Column("load", "int64", "% of GPUs", "cumulative GPU demand, rounded to a whole percent"),
        Column("allocation", "float64", "% of GPUs", "allocated GPUs; missing if no pod arrived near this load"),
        Column(
            "frag_amount",
            "float64",
            "% of GPUs",
            "fragmented GPUs: the expected capacity that a typical pod cannot use",
        ),
        Column("frag_ratio", "float64", "% of idle GPUs", "fragmented share of idle GPUs"),
    ),
    # Reproduction.failures: one row per run and shape of unschedulable pods, most frequent first.
    "reproduction.failures": (
        *_RUN_KEY,
        *_FAILED_SHAPES,
    ),
    # Reproduction.differences: one row per policy and curve; empty without published values.
    "reproduction.differences": (
        POLICY,
        Column("curve", "string", "", "allocation, frag_amount or frag_ratio"),
        Column("runs", "int64", "count", "runs in both the reproduction and the published data"),
        Column("compared", "int64", "count", "values compared"),
        Column("equal", "int64", "count", "values that match"),
        Column("largest", "float64", "as the curve", "largest absolute difference"),
        Column("gap", "float64", "as the curve", "difference of the means at load 100 %"),
        Column("spread", "float64", "as the curve", "standard error of gap; missing for a single seed"),
    ),
}
