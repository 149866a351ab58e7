"""Turn a table of jobs into the pods of a `Workload`.

`split_jobs` makes pods that fit real nodes. `pool_jobs` makes one pod of each job, for a single node that stands for
the whole machine. Both start from *groups* of equal pods: a group is a task if the trace has tasks, and else a job.
`-(-a // b)` is the integer division of a by b, rounded up.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

from k8slab import limits
from k8slab.datasets.cluster import Cluster
from k8slab.datasets.tables.headings import GPU_SPEC
from k8slab.datasets.tables.job_cells import nanoseconds
from k8slab.datasets.traces.card import IMPUTED, RESHAPED, TraceCard, changes_in
from k8slab.datasets.traces.splitting import NodeSizes, split_totals
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, Names
from k8slab.domain.devices import INDEX_LABEL, MILLI_PER_UNIT, milli_units
from k8slab.domain.job_columns import ESTIMATE_S, GANG, JOB, MIN_COUNT, TENANT, TOPOLOGY_KEY
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.domain.pod_spec import HOSTNAME, PodSpec, Requirement, SpreadConstraint
from k8slab.domain.resources import CPU, GPU, ResourceSchema
from k8slab.errors import InputError
from k8slab.units import counted, format_bytes, joined

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.datasets.traces.trace import Trace

REQUESTS: Final = ("cpu_milli", "memory_bytes", "gpu_milli")
POOL_SOURCE: Final = "one pool of"
_APP: Final = "app"
# Labels that affect scheduling. A file's other columns with these names are renamed, so that they have no effect.
_RESERVED: Final = (GANG, TENANT, TOPOLOGY_KEY, GPU_SPEC, INDEX_LABEL)
# More topology domains than any cluster has; see `_density_limits`.
_MANY_DOMAINS: Final = 2**31 - 1
# No pod requests memory in a pool, but scores divide by the capacity.
_POOL_MEMORY_BYTES: Final = 2**40


@dataclass(frozen=True, eq=False)
class ListedPods:
    """The pods of a workload table, with the `line` of each pod's job."""

    workload: Workload
    lines: Ints

    def as_tasks(self) -> pd.DataFrame:
        """Return each pod as a task, with its CPU and GPU requests."""
        import pandas as pd

        schema = self.workload.schema
        requests = self.workload.requests
        amounts = {"cpu_milli": requests[:, schema.index(CPU)], "gpu_milli": requests @ milli_units(schema.names)}
        return pd.DataFrame({"line": self.lines, "pods": 1, **amounts})

    def of_jobs(self, jobs: pd.DataFrame, card: TraceCard) -> Workload:
        """Return the pods of some jobs, with all their constraints. No pod runs longer than its job."""
        import pandas as pd

        # The position in `jobs` of each pod's job, or -1 if the job is not selected.
        job = pd.Index(jobs["line"]).get_indexer(pd.Index(self.lines))
        rows = np.flatnonzero(job >= 0)
        rows = rows[np.argsort(job[rows], kind="stable")]
        pods = self.workload.take(rows)
        assert pods.duration_ns is not None
        # `Trace.cleaned` may have shortened a job, which it marks as imputed. The job's pods are shortened with it.
        is_cut = jobs["imputed"].to_numpy()[job[rows]]
        cut_ns = np.minimum(pods.duration_ns, nanoseconds(jobs["duration_s"].to_numpy()[job[rows]]))
        duration_ns = np.where(is_cut, cut_ns, pods.duration_ns)
        return replace(pods, duration_ns=duration_ns, notices=card.notices, changes=card.changes)


def split_jobs(trace: Trace, cluster: Cluster | None, cores: int, gpus: int | None, bytes_per_core: int) -> Workload:
    """Return the pods of each job. See `Trace.workload`.

    cores          : the most processors in one pod, if the trace counts processors
    gpus           : the most GPUs in one pod if the trace states totals, or None for the default
    bytes_per_core : the memory to assume for a job that states none
    """
    jobs = trace.jobs
    notices = []
    groups, job = pod_groups(trace)
    cpu, memory, gpu = (groups[name].to_numpy() for name in REQUESTS)
    nodes = None if cluster is None else NodeSizes.of(cluster)
    # Each group is divided into `units` equal parts, and a pod takes up to `width` of the parts. For example, 40
    # processors with a width of 16 give pods of 16, 16 and 8. These arrays, and `cpu` to `gpu`, are indexed by group.
    if trace.has_totals:
        stated_cpu = cpu if trace.states_cpu else np.zeros_like(cpu)
        known = np.stack([stated_cpu, np.nan_to_num(memory), gpu], axis=1).astype(np.int64)
        units, width = split_totals(known, jobs["nodes"].to_numpy(), nodes, gpus)
    else:
        units = groups["pods"].to_numpy()
        width = np.full(len(groups), cores if trace.counts_processors else 1)
    counts = -(-units // width)  # The number of pods of each group, rounded up.
    limits.PODS.check(counts.sum(dtype=np.float64), trace.card.file)
    # The group of each pod, and the pod's position within that group.
    group = np.repeat(np.arange(len(groups)), counts)
    nth = np.arange(len(group)) - np.repeat(np.cumsum(counts) - counts, counts)

    def share(amounts: Ints) -> Ints:
        """Return each pod's share, given each group's amount: a total with `has_totals`, and otherwise per unit."""
        if not trace.has_totals:
            # Each pod takes `width` units, and the last pod takes the remaining units.
            return np.asarray(amounts[group] * np.minimum(width[group], units[group] - nth * width[group]))
        # A full pod gets ceil(amounts * width / units). Dividing first keeps the products small.
        full = (amounts // units * width - (-(amounts % units) * width // units))[group]
        # Each pod gets that amount until the total is used up.
        return np.asarray(np.clip(amounts[group] - nth * full, 0, full))

    # The requests of each pod. Where the trace states no CPU or memory, they are assumed.
    pod_gpu = share(gpu)
    pod_cpu = share(cpu) if trace.states_cpu else cpu[group]
    if nodes is not None:  # an assumed request must not be what keeps a pod from a node
        bytes_per_core = min(bytes_per_core, nodes.bytes_per_core)
        if not trace.states_cpu:
            pod_cpu = np.minimum(pod_cpu, np.where(pod_gpu > 0, pod_gpu * nodes.cores_per_gpu, np.inf)).astype(np.int64)
    assumed = np.ceil(pod_cpu / 1000 * bytes_per_core).astype(np.int64)
    pod_memory = np.where(np.isnan(memory)[group], assumed, share(np.nan_to_num(memory).astype(np.int64)))
    gpu_resource = GPU if nodes is None else nodes.gpu_resource

    # From here on, `job` is indexed by pod. `sizes` has the number of pods of each job.
    job = job[group]
    sizes = np.bincount(job, minlength=len(jobs))

    # Report the assumed and changed requests. In each entry, `rows` has the affected jobs, possibly repeated.
    is_split = trace.has_totals & (sizes > jobs["nodes"].fillna(1).to_numpy())
    is_rounded = pod_gpu % MILLI_PER_UNIT[gpu_resource] > 0
    assumes_cpu = not trace.states_cpu and bool(gpu.any())
    with_assumed_cpu = job if assumes_cpu else job[:0]
    for code, rows, text in (
        (IMPUTED, job[np.isnan(memory)[group]], f"assumed {format_bytes(bytes_per_core)} of memory per core for {{}}"),
        (RESHAPED, with_assumed_cpu, "assumed up to 1 core per pod for {} without a CPU request"),
        (RESHAPED, np.flatnonzero(is_split), "split the total requests of {} into a gang of smaller pods"),
        (RESHAPED, job[is_rounded], f"rounded the GPUs of {{}} up, because {gpu_resource} counts whole GPUs"),
    ):
        if count := len(np.unique(rows)):
            notices.append(Notice(code, f"{trace.card.file}: {text.format(counted(count, 'job'))}", count))
    changes = changes_in(notices)
    if trace.counts_processors and (sizes > 1).any():
        changes += (f"split {counted(int((sizes > 1).sum()), 'job')} into pods of up to {counted(cores, 'core')}",)
    if gpus is not None and trace.has_totals:
        changes += (f"gave each pod at most {counted(gpus, 'GPU')}",)
    card = replace(trace.card, notices=(*trace.card.notices, *notices), changes=trace.card.changes + changes)

    identifiers = jobs["job"].tolist()
    parts = np.arange(len(job)) - (np.cumsum(sizes) - sizes)[job]  # The position of each pod within its job.
    names = Names([f"job-{identifiers[row]}-{part}" for row, part in zip(job.tolist(), parts.tolist(), strict=True)])
    pod_gpu = -(-pod_gpu // MILLI_PER_UNIT[gpu_resource])  # Rounded up to the unit of the resource.
    pods = _pods_of(jobs, card, job, names, [pod_cpu, pod_memory, pod_gpu], gpu_resource)
    pods = _with_other_columns(pods, groups, group)

    # These labels and specs are indexed by job, and `take(job)` repeats them for the pods.
    labels = {
        GANG: _encode(jobs["job"].where(sizes > 1)),
        TOPOLOGY_KEY: _encode(jobs["topology_key"].where(sizes > 1)),
        GPU_SPEC: _encode(jobs["gpu_model"].where(jobs["gpu_milli"] > 0)),
    }
    specs = _density_limits(jobs)
    if specs.values:
        labels[_APP] = _encode(jobs["tenant"].fillna("default"))
    used = {key: column.take(job) for key, column in labels.items() if column.values}
    pods = replace(pods, labels={**pods.labels, **used}, specs=specs.take(job))
    # If the trace counts processors, so does its minimum, which is converted to pods here.
    min_count = np.minimum(np.ceil(jobs["min_count"].to_numpy() / (cores if trace.counts_processors else 1)), sizes)
    if np.isnan(min_count).all():
        return pods
    return replace(pods, arrays={**pods.arrays, MIN_COUNT: min_count[job]})


def pool_jobs(trace: Trace, processors: int | None, gpus: int | None) -> tuple[Cluster, Workload]:
    """Return a single node and one pod per job. See `Trace.pool`."""
    jobs = trace.jobs
    cpu, gpu = _job_totals(trace)
    size = _pool_size(trace, cpu, gpu, processors=processors, gpus=gpus)
    notices = [Notice("assumed-pool", message) for message in size.messages]
    emit_warnings(notices)
    if size.processors is None:
        cpu = np.zeros_like(cpu)  # Without a number of processors, CPU limits nothing.
    names = Names([f"job-{identifier}" for identifier in jobs["job"].tolist()])
    rows = np.arange(len(jobs))
    pods = _pods_of(jobs, trace.card, rows, names, [cpu, np.zeros_like(cpu), gpu], GPU)
    workload = _with_other_columns(pods, jobs, rows)

    # The order is that of the schema: CPU, memory, pods, and GPUs if there are any.
    capacity = [(size.processors or 0) * 1000, _POOL_MEMORY_BYTES, limits.PODS.maximum]
    described = []
    if size.processors:
        described.append(counted(size.processors, "processor"))
    if size.gpus:
        capacity.append(size.gpus * 1000)
        described.append(counted(size.gpus, "GPU"))
    source = f"{POOL_SOURCE} {joined(described or ['unlimited size'])}"
    pool = Cluster.of(["pool"], np.array(capacity)[:, None], workload.schema, source=source, notices=notices)
    if size.assumed:
        change = f"assumed {size.assumed}, the size of the largest job, because the trace states no size"
        pool = replace(pool, changes=(change,))
    return pool, workload


def _job_totals(trace: Trace) -> tuple[Ints, Ints]:
    """Return the milli-CPU and the milli-GPU that all pods of each job request together."""
    file = trace.card.file
    groups, job = pod_groups(trace)
    # `Series.astype(np.float64)` ignores all UserWarnings for a moment, or for good if two threads overlap in it.
    pods = groups["pods"].to_numpy(np.float64)
    if {"min_pods", "max_pods"} & set(trace.jobs.columns) and (pods > 1).any():
        raise InputError(f"{file}: on a pool each job is one pod. Use min_gpus and max_gpus, or pass a cluster.")
    cpu = np.bincount(job, pods * groups["cpu_milli"], len(trace.jobs))
    gpu = np.bincount(job, pods * groups["gpu_milli"], len(trace.jobs))
    if max(cpu.max(), gpu.max()) >= 2**53:  # The sums are float64, which is exact up to here.
        raise InputError(f"{file}: a job requests more than 2^53 milli-CPU or milli-GPU. Check the units.")
    return cpu.astype(np.int64), gpu.astype(np.int64)


class _PoolSize(NamedTuple):
    """The size of a pool.

    processors, gpus : the capacity, or None if the resource limits nothing
    assumed          : the part of the capacity that was taken from the largest job, in words, or ""
    messages         : what the user must know about the size
    """

    processors: int | None
    gpus: int | None
    assumed: str
    messages: list[str]


def _pool_size(trace: Trace, cpu: Ints, gpu: Ints, *, processors: int | None, gpus: int | None) -> _PoolSize:
    """Drop a given size that no job requests, and take a missing size from the largest job."""
    file = trace.card.file
    messages = []
    assumed = {}
    if gpu.any() and not trace.states_cpu and processors is not None:
        processors = None
        messages.append(f"{file} states no CPU requests, so the number of processors limits nothing")
    if gpus is not None and not gpu.any():
        gpus = None
        messages.append(f"{file} states no GPU requests, so the number of GPUs limits nothing")
    if processors is None and trace.states_cpu and gpus is None:
        processors = max(1, -(-int(cpu.max()) // 1000))
        assumed["processors"] = counted(processors, "processor")
    if gpus is None and gpu.any():
        gpus = -(-int(gpu.max()) // 1000)
        assumed["gpus"] = counted(gpus, "GPU")
    in_words = ""
    if assumed:
        in_words = joined(assumed.values())
        cause = f"{file} states no machine size, so the pool fits the largest job: {in_words}"
        options = joined(f"--{name} N" for name in assumed)
        messages.append(f"{cause}. Set the size with {options}, or {joined(assumed)} in Python or in a suite file.")
    if processors is None and gpus is None:
        messages.append(
            f"{file} states no requests, so no job waits. With processors (--processors N), each job takes one."
        )
    return _PoolSize(processors, gpus, in_words, messages)


def pod_groups(trace: Trace) -> tuple[pd.DataFrame, Ints]:
    """Return the groups of equal pods, with the columns "pods" and `REQUESTS`, and the job of each, in order."""
    import pandas as pd

    groups = trace.tasks if trace.listed_pods is None else trace.listed_pods.as_tasks()
    if groups is None:
        return trace.jobs, np.arange(len(trace))
    # The position in `trace.jobs` of each group's job, or -1 if the trace no longer has the job.
    job = pd.Index(trace.jobs["line"]).get_indexer(pd.Index(groups["line"]))
    rows = np.flatnonzero(job >= 0)
    rows = rows[np.argsort(job[rows], kind="stable")]
    return groups.take(rows), job[rows]


def _pods_of(
    jobs: pd.DataFrame, card: TraceCard, job: Ints, names: Names, requests: list[Ints], gpu_resource: str
) -> Workload:
    """Build pods that request the given CPU, memory and GPUs. `job` is each pod's row in `jobs`."""
    cpu, memory, gpu = requests
    workload = Workload.of(
        names,
        np.stack([cpu, memory, np.ones_like(cpu), *([gpu] if gpu.any() else [])], axis=1),
        ResourceSchema.of([gpu_resource] if gpu.any() else []),
        namespaces=_encode(jobs["tenant"].fillna("default")).take(job),
        priority=jobs["priority"].to_numpy()[job],
        labels={JOB: _encode(jobs["job"]).take(job)},
        source=card.credit,
        arrival_ns=nanoseconds(jobs["submit_s"].to_numpy())[job],
        duration_ns=nanoseconds(jobs["duration_s"].to_numpy())[job],
        notices=card.notices,
    )
    estimates = jobs["estimate_s"].to_numpy()
    arrays = {} if np.isnan(estimates).all() else {ESTIMATE_S: estimates[job]}
    return replace(workload, arrays=arrays, changes=card.changes)


def _with_other_columns(pods: Workload, frame: pd.DataFrame, rows: Ints) -> Workload:
    """Add the columns after "line" as arrays if they hold numbers, else as labels. `rows` has each pod's row."""
    others = frame.iloc[:, list(frame.columns).index("line") + 1 :]
    others = others.rename(columns=lambda name: f"{name}_in_file" if name in _RESERVED else str(name))
    arrays = {str(name): values.to_numpy()[rows] for name, values in others.items() if values.dtype.kind in "iufb"}
    labels = {str(name): _encode(values).take(rows) for name, values in others.items() if name not in arrays}
    return replace(pods, labels={**labels, **pods.labels}, arrays={**arrays, **pods.arrays}) if others.size else pods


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
