"""Turn a table of jobs into the pods of a `Workload`."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

import numpy as np
import numpy.typing as npt

from k8slab import limits
from k8slab.datasets.cluster import Cluster
from k8slab.datasets.tables.headings import GPU_SPEC
from k8slab.datasets.tables.job_cells import nanoseconds
from k8slab.datasets.traces.card import IMPUTED, TraceCard
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, Names
from k8slab.domain.job_columns import ESTIMATE_S, GANG, JOB, MIN_COUNT, TOPOLOGY_KEY
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.domain.pod_spec import HOSTNAME, PodSpec, Requirement, SpreadConstraint
from k8slab.domain.resources import GPU, ResourceSchema
from k8slab.units import counted, format_bytes

if TYPE_CHECKING:
    import pandas as pd

_APP: Final = "app"
_MANY_DOMAINS: Final = 2**31 - 1
# No pod requests memory in a pool, but scores divide by the capacity.
_POOL_MEMORY_BYTES: Final = 2**40


@dataclass(frozen=True, eq=False)
class ListedPods:
    """The pods of a workload table, with the `line` of each pod's job."""

    workload: Workload
    lines: Ints

    def of_jobs(self, jobs: pd.DataFrame, card: TraceCard) -> Workload:
        """Return the pods of some jobs, with all their constraints. No pod runs longer than its job."""
        import pandas as pd

        job = pd.Index(jobs["line"]).get_indexer(pd.Index(self.lines))
        rows = np.flatnonzero(job >= 0)
        rows = rows[np.argsort(job[rows], kind="stable")]
        pods = self.workload.take(rows)
        assert pods.duration_ns is not None
        is_cut = jobs["imputed"].to_numpy()[job[rows]]
        cut_ns = np.minimum(pods.duration_ns, nanoseconds(jobs["duration_s"].to_numpy()[job[rows]]))
        return replace(pods, duration_ns=np.where(is_cut, cut_ns, pods.duration_ns), notices=card.notices)


def split_jobs(jobs: pd.DataFrame, card: TraceCard, merge: int, default_bytes_per_core: int) -> Workload:
    """Return the pods of each job. Up to `merge` of a job's pods are combined into one."""
    parts = jobs["pods"].to_numpy()
    counts = -(-parts // merge)
    limits.PODS.check(counts.sum(dtype=np.float64), card.file)
    job = np.repeat(np.arange(len(jobs)), counts)
    nth = np.arange(len(job)) - np.repeat(np.cumsum(counts) - counts, counts)
    width = np.minimum(merge, parts[job] - nth * merge)

    cpu, gpu = jobs["cpu_milli"].to_numpy(), jobs["gpu_milli"].to_numpy()
    memory = jobs["memory_bytes"].to_numpy()
    if unknown := int(np.isnan(memory).sum()):
        amount = f"{format_bytes(default_bytes_per_core)} of memory per core"
        notice = Notice(IMPUTED, f"{card.file}: assumed {amount} for {counted(unknown, 'job')}", unknown)
        card = replace(card, notices=(*card.notices, notice))
    memory = np.where(np.isnan(memory), np.ceil(cpu / 1000 * default_bytes_per_core), memory).astype(np.int64)
    identifiers = jobs["job"].tolist()
    names = [f"job-{identifiers[row]}-{part}" for row, part in zip(job.tolist(), nth.tolist(), strict=True)]
    pods = _pods_of(jobs, card, job, Names(names), cpu[job] * width, memory[job] * width, gpu[job] * width)

    is_gang = counts > 1
    labels = {
        GANG: _encode(jobs["job"].where(is_gang)),
        TOPOLOGY_KEY: _encode(jobs["topology_key"].where(is_gang)),
        GPU_SPEC: _encode(jobs["gpu_model"].where(gpu > 0)),
    }
    specs = _density_limits(jobs)
    if specs.values:
        labels[_APP] = _encode(jobs["tenant"].fillna("default"))
    used = {key: column.take(job) for key, column in labels.items() if column.values}
    pods = replace(pods, labels={**pods.labels, **used}, specs=specs.take(job))
    min_count = np.ceil(jobs["min_count"].to_numpy() / merge)
    return pods if np.isnan(min_count).all() else pods.with_arrays(**{MIN_COUNT: min_count[job]})


def pool_jobs(jobs: pd.DataFrame, card: TraceCard, processors: int | None) -> tuple[Cluster, Workload]:
    """Return a single node with `processors` cores, and one pod per job."""
    cpu, gpu = ((jobs["pods"] * jobs[column]).to_numpy() for column in ("cpu_milli", "gpu_milli"))
    names = Names([f"job-{identifier}" for identifier in jobs["job"].tolist()])
    workload = _pods_of(jobs, card, np.arange(len(jobs)), names, cpu, np.zeros_like(cpu), gpu)
    assumed = []
    if processors is None:
        processors = max(1, -(-int(cpu.max()) // 1000))
        assumed.append(counted(processors, "processor"))
    capacity = [processors * 1000, _POOL_MEMORY_BYTES, limits.PODS.maximum]
    if gpu.any():
        gpus = -(-int(gpu.max()) // 1000)
        capacity.append(gpus * 1000)
        assumed.append(counted(gpus, "GPU"))
    message = f"{card.file} states no machine size, so the pool fits the largest job: {' and '.join(assumed)}"
    notices = [Notice("assumed-pool", message)] if assumed else []
    emit_warnings(notices)
    source = f"one pool of {counted(processors, 'processor')}"
    return Cluster.of(["pool"], np.array(capacity)[:, None], workload.schema, source=source, notices=notices), workload


def _pods_of(
    jobs: pd.DataFrame, card: TraceCard, job: Ints, names: Names, cpu: Ints, memory: Ints, gpu: Ints
) -> Workload:
    """Build pods with the given requests. `job` is each pod's row in `jobs`."""
    requests = [cpu, memory, np.ones_like(cpu), *([gpu] if gpu.any() else [])]
    workload = Workload.of(
        names,
        np.stack(requests, axis=1),
        ResourceSchema.of([GPU] if gpu.any() else []),
        namespaces=_encode(jobs["tenant"].fillna("default")).take(job),
        priority=jobs["priority"].to_numpy()[job],
        labels={JOB: _encode(jobs["job"]).take(job)},
        source=card.credit,
        arrival_ns=nanoseconds(jobs["submit_s"].to_numpy())[job],
        duration_ns=nanoseconds(jobs["duration_s"].to_numpy())[job],
        notices=card.notices,
    )
    estimates: npt.NDArray[np.float64] = jobs["estimate_s"].to_numpy()
    return workload if np.isnan(estimates).all() else workload.with_arrays(**{ESTIMATE_S: estimates[job]})


def _density_limits(jobs: pd.DataFrame) -> Codes[PodSpec]:
    """Express "at most N pods of the tenant per node" as a hard spread constraint.

    With fewer domains than `minDomains`, the global minimum counts as 0, so `maxSkew` limits each node's count.
    """
    codes, counts = jobs["max_per_node"].factorize()
    selector = (Requirement(_APP, "Exists"),)  # selectors match within the namespace, which is the tenant
    constraints = [SpreadConstraint(HOSTNAME, int(count), True, selector, _MANY_DOMAINS) for count in counts]
    return Codes(codes.astype(np.int32), tuple(PodSpec(spread=(constraint,)) for constraint in constraints))


def _encode(column: pd.Series[str]) -> Codes[str]:
    codes, values = column.factorize()
    return Codes(codes.astype(np.int32), tuple(values.tolist()))
