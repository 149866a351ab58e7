"""The published tables of Alibaba and OpenDC."""

from __future__ import annotations

from typing import Final

import numpy as np

from k8slab.datasets.tables.spot_columns import SPOT_CITATION, SPOT_SOURCE
from k8slab.datasets.traces.rows import Numbers
from k8slab.datasets.traces.table import TraceTable
from k8slab.datasets.traces.trace import Trace

# The columns that identify each table.
DLRM_COLUMNS: Final = ("instance_sn", "app_name", "cpu_request", "creation_time", "deletion_time")
SPOT_COLUMNS: Final = ("job_name", "organization", "worker_num", "submit_time", "duration", "job_type")
OPENDC_COLUMNS: Final = ("id", "submission_time", "duration", "cpu_count", "mem_capacity")

_DLRM_SOURCE: Final = "github.com/alibaba/clusterdata, folder cluster-trace-gpu-v2025"
_DLRM_CITATION: Final = (
    "Yang et al.: GPU-Disaggregated Serving for Deep Learning Recommendation Models at Scale. NSDI 2025."
)
_OPENDC_SOURCE: Final = "a task table of the OpenDC simulator, github.com/atlarge-research/opendc"
_OPENDC_CITATION: Final = (
    "Mastenbroek et al.: OpenDC 2.0: Convenient Modeling and Simulation of Emerging Technologies in Cloud Datacenters. "
    "CCGrid 2021. Also cite the provider of the data."
)
_SPOT_PRIORITIES: Final = {"hp": 1, "spot": 0}
_NOT_MODELED: Final = "Only times and requests are modeled."


def read_dlrm(table: TraceTable) -> Trace:
    """Read the inference instances of cluster-trace-gpu-v2025. Each is a job of one pod, and its app is the tenant."""
    rows = table.rows
    created, scheduled, deleted = (table.seconds(f"{event}_time") for event in ("creation", "scheduled", "deletion"))
    rows.reject(deleted < created, "deletion_time", deleted, "no earlier than creation_time")
    submit = np.nan_to_num(created)
    start = np.where(np.isnan(scheduled), submit, scheduled)
    rows.impute(np.isnan(created), "assumed a submit time of 0 for {} created before the trace")
    rows.impute(np.isnan(deleted), "assumed no end for {} deleted after the trace")
    rows.impute(deleted < start, "assumed a run time of 0 for {} deleted before being scheduled")
    density = table.numbers("max_instance_per_node")
    columns = {
        "job": table.identifiers("instance_sn"),
        "submit_s": submit,
        "duration_s": np.where(np.isnan(deleted), np.inf, np.maximum(deleted - start, 0)),
        "cpu_milli": to_milli(table.amounts("cpu_request")),
        "memory_bytes": np.ceil(table.amounts("memory_request") * 2**30),
        "gpu_milli": to_milli(table.amounts("gpu_request")),
        "tenant": table.texts("app_name"),
        "max_per_node": np.where(density >= 1, np.floor(density), np.nan),
    }
    limits = [f"{resource}_limit" for resource in ("cpu", "gpu", "rdma", "memory", "disk")]
    table.report_unused("The trace gives no node capacities for them.", ignored=["role", *limits])
    return rows.finish(columns, "Alibaba DLRM 2025", _DLRM_SOURCE, _DLRM_CITATION)


def read_spot_jobs(table: TraceTable) -> Trace:
    """Read the jobs of cluster-trace-v2026-spot-gpu. The requests are per worker, and the workers form a gang."""
    rows = table.rows
    submit, duration = table.seconds("submit_time"), table.seconds("duration")
    rows.reject(np.isnan(submit), "submit_time", submit, "seconds")
    workers, kinds = table.amounts("worker_num", whole=True), table.texts("job_type")
    priority = np.array([_SPOT_PRIORITIES.get(str(kind).lower(), -1) for kind in kinds])
    rows.reject(priority < 0, "job_type", kinds, "HP or Spot")
    rows.drop(np.isnan(duration) | (workers == 0), "without a duration or workers")
    columns = {
        "job": table.identifiers("job_name"),
        "submit_s": submit,
        "duration_s": duration,
        "pods": workers,
        "cpu_milli": to_milli(table.amounts("cpu_request")),
        "gpu_milli": to_milli(table.amounts("gpu_request")),
        "gpu_model": table.texts("gpu_model"),
        "tenant": table.texts("organization"),
        "priority": priority,
    }
    table.report_unused(_NOT_MODELED)
    return rows.finish(columns, "Alibaba spot GPU 2026", SPOT_SOURCE, SPOT_CITATION)


def read_opendc(table: TraceTable) -> Trace:
    """Read tasks.parquet. Times are in milliseconds. Memory is in kB, as in OpenDC's own loader."""
    rows = table.rows
    submit, duration = table.seconds("submission_time", 1e-3), table.seconds("duration", 1e-3)
    rows.reject(np.isnan(submit), "submission_time", submit, "milliseconds or a date")
    rows.drop(np.isnan(duration), "without a duration")
    columns = {
        "job": table.identifiers("id"),
        "submit_s": submit,
        "duration_s": duration,
        "cpu_milli": to_milli(table.amounts("cpu_count")),
        "memory_bytes": np.ceil(table.amounts("mem_capacity") * 1000),
    }
    if table.has("gpu_count"):
        gpus = np.nan_to_num(table.numbers("gpu_count"))
        rows.reject(gpus < 0, "gpu_count", gpus, "0 or more")
        columns["gpu_milli"] = to_milli(gpus)
    table.report_unused(_NOT_MODELED)
    return rows.finish(columns, "OpenDC tasks", _OPENDC_SOURCE, _OPENDC_CITATION)


def to_milli(amounts: Numbers) -> Numbers:
    """Convert cores or GPUs to thousandths, rounding up but ignoring floating-point error."""
    return np.ceil(np.round(amounts * 1000, 6))
