"""Derive traces from a trace: a time window, another load, or a sample of its blocks of time."""

from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

import numpy as np
lazy import pandas as pd
lazy from scipy.sparse import coo_array
lazy from scipy.sparse.csgraph import connected_components

from k8slab.datasets.dependencies import SEPARATOR
from k8slab.datasets.tables.job_cells import nanoseconds
from k8slab.datasets.traces.card import DERIVED
from k8slab.datasets.traces.parents import COLUMN as PARENTS
from k8slab.datasets.traces.pods import ListedPods, pod_groups
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.job_columns import DEPENDS_ON, GANG, JOB, STAGE, WORKFLOW
from k8slab.domain.instants import DAY_NS, SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.limits import BLOCKS
from k8slab.units import counted, format_duration
lazy from k8slab.datasets.traces.trace import Trace
lazy from k8slab.datasets.workload import Workload

type _Trace = Trace

DOUBTFUL_BLOCKS: Final = "doubtful-blocks"
MIN_BLOCKS: Final = 5
# A pause of this length ends a user's session, as in Zakay and Feitelson, "On Identifying User Session Boundaries in
# Parallel Workload Logs", JSSPP 2012.
_SESSION_GAP_S: Final = 3600.0
# A trace ends with a submission, so its last block is never quite complete.
_COMPLETE_SHARE: Final = 0.9


def with_jobs_at(trace: Trace, rows: Ints, submit_s: Floats, copies: Ints | None = None) -> Trace:
    """Return the jobs in `rows` with new submit times.

    With `copies`, a row may be repeated. Each job's name then ends in its number in `copies`, and so do its parents
    and its workflow.
    """
    order = np.argsort(submit_s, kind="stable")
    rows = rows[order]
    jobs = trace.jobs.take(rows).reset_index(drop=True).assign(submit_s=submit_s[order])
    suffixes = None if copies is None else [f".{copy}" for copy in copies[order].tolist()]
    if suffixes is not None:
        jobs["line"] = np.arange(len(jobs))
        for column in jobs.columns.intersection(["job", PARENTS, STAGE, WORKFLOW]):
            has_value = jobs[column].notna()
            texts = jobs[column].astype(object).where(has_value, None).tolist()
            jobs[column] = jobs[column].mask(has_value, _renamed(texts, suffixes))

    # Tasks and listed pods refer to their job by its line. They are selected, repeated and shifted with their job.
    lines = jobs["line"].to_numpy()
    old_lines = trace.jobs["line"].to_numpy()[rows]
    if trace.tasks is not None:
        tasks, job = _members(trace.tasks["line"].to_numpy(), old_lines)
        changed = {name: jobs[name].to_numpy()[job] for name in jobs.columns.intersection(["line", WORKFLOW])}
        trace = replace(trace, tasks=trace.tasks.take(tasks).assign(**changed).reset_index(drop=True))
    if trace.listed_pods is not None:
        pod_rows, job = _members(trace.listed_pods.lines, old_lines)
        pods = trace.listed_pods.workload.take(pod_rows)
        assert pods.arrival_ns is not None
        old_submit_ns = nanoseconds(trace.jobs["submit_s"].to_numpy()[rows])
        shift_ns = nanoseconds(jobs["submit_s"].to_numpy()) - old_submit_ns
        pods = replace(pods, arrival_ns=np.maximum(pods.arrival_ns + shift_ns[job], 0))
        if suffixes is not None:
            # `take` has numbered the repeated pods, so start again from their original names.
            names = trace.listed_pods.workload.names.take(pod_rows)
            pods = _renamed_pods(pods, names, [suffixes[row] for row in job.tolist()])
        trace = replace(trace, listed_pods=ListedPods(pods, lines[job]))
    return replace(trace, jobs=jobs)


def _renamed_pods(pods: Workload, names: Names, suffixes: list[str]) -> Workload:
    """Append each pod's suffix to its name in `names`, and to the labels that name its groups and its parents."""
    keys = pods.labels.keys() & {GANG, JOB, STAGE, DEPENDS_ON, WORKFLOW}
    labels = {key: Codes.of(_renamed(pods.labels[key].to_array().tolist(), suffixes)) for key in keys}
    new_names = Names([name + suffix for name, suffix in zip(names, suffixes, strict=True)])
    return replace(pods, names=new_names, labels={**pods.labels, **labels})


def _members(member_lines: Ints, job_lines: Ints) -> tuple[Ints, Ints]:
    """Return the rows of the members of each job, and for each member the position of its job in `job_lines`.

    The members are tasks or pods, and `member_lines` has the line of each member's job. A job may be repeated. For
    example, the members [7, 5, 7] and the jobs [7, 5, 7] give the rows [0, 2, 1, 0, 2] and the jobs [0, 0, 1, 2, 2].
    `Blocks.draw` finds the jobs of each block in the same way.
    """
    # In `order`, the members of a job are adjacent: `counts` of them, from position `first` on.
    order = np.argsort(member_lines, kind="stable")
    first = np.searchsorted(member_lines[order], job_lines, side="left")
    counts = np.searchsorted(member_lines[order], job_lines, side="right") - first
    job = np.repeat(np.arange(len(job_lines)), counts)
    within_job = np.arange(len(job)) - (np.cumsum(counts) - counts)[job]
    return order[first[job] + within_job], job


def _renamed(lists: list[str | None], suffixes: list[str]) -> list[str | None]:
    """Append a suffix to each name in each list of names."""
    return [
        text and SEPARATOR.join(name + suffix for name in text.split(SEPARATOR))
        for text, suffix in zip(lists, suffixes, strict=True)
    ]


def with_note(trace: Trace, text: str) -> Trace:
    """Record on the card how a trace was derived."""
    notice = Notice(DERIVED, f"{trace.card.file}: {text}")
    return replace(trace, card=replace(trace.card, notices=(*trace.card.notices, notice)))


def with_changes(trace: Trace, *changes: str) -> Trace:
    """Add to the card's record for methods paragraphs."""
    return replace(trace, card=replace(trace.card, changes=(*trace.card.changes, *changes)))


def work_seconds(trace: Trace) -> dict[str, Floats]:
    """Return the core-seconds and the GPU-seconds of each job. A job without an end counts until the last arrival."""
    jobs = trace.jobs
    groups, job = pod_groups(trace)
    seconds = jobs["duration_s"].where(np.isfinite(jobs["duration_s"]), jobs["submit_s"].max() - jobs["submit_s"])
    pods = groups["pods"].to_numpy(np.float64)
    return {
        name: np.bincount(job, pods * groups[column].to_numpy() / 1000, len(jobs)) * seconds.to_numpy()
        for name, column in (("processors", "cpu_milli"), ("gpus", "gpu_milli"))
    }


class Draw(NamedTuple):
    """The jobs of a sample: each one's row in the trace, its new submit time, and the position of its block."""

    rows: Ints
    submit_s: Floats
    slots: Ints


@dataclass(frozen=True, eq=False)
class Blocks:
    """A trace that is cut into blocks of equal length, from which samples are drawn with replacement.

    trace    : the whole trace
    block_ns : the length of a block in the trace's original time
    length_s : the length of a block in the trace's current time, which `Trace.with_load` may have changed
    start_s  : the start of the first block
    count    : the number of complete blocks
    numbers  : int64[jobs]  the block of each job; `count` or more for the jobs that are left out
    """

    trace: _Trace
    block_ns: int
    length_s: float
    start_s: float
    count: int
    numbers: Ints

    @classmethod
    def of(cls, trace: Trace, block_ns: int) -> Blocks:
        """Cut a trace. Raises InputError if it has too few blocks for a meaningful sample."""
        submit_s = trace.jobs["submit_s"].to_numpy()
        length_s = block_ns / SECOND_NS / trace.load_factor
        start_s = float(submit_s.min())
        span_s = float(submit_s.max()) - start_s
        count = int(span_s / length_s + 1 - _COMPLETE_SHARE)
        if count < MIN_BLOCKS:
            span = format_duration(round(span_s * trace.load_factor * SECOND_NS))
            raise InputError(
                f"{trace.card.file}: the jobs were submitted in {span}, which is {counted(count, 'block')} of "
                f"{format_duration(block_ns)}; resampling needs at least {MIN_BLOCKS}. Choose a shorter block"
            )
        if count > BLOCKS.maximum:
            raise InputError(
                f"{trace.card.file}: {count:,} blocks of {format_duration(block_ns)} exceed the limit of "
                f"{BLOCKS.maximum:,}. Choose a longer block"
            )
        first_s = _first_of_group(trace.jobs, _SESSION_GAP_S / trace.load_factor, length_s / 2)
        # Rounding must not move a job at the very start of a block into the one before.
        numbers = np.floor((first_s - start_s) / length_s + 1e-9).astype(np.int64)
        return cls(trace, block_ns, length_s, start_s, count, numbers)

    def draw(self, seed: int) -> Draw:
        """Draw `count` blocks with replacement, put them one after another, and return their jobs."""
        # A slot is a position in the sample. `drawn` has the block in each slot, and `slots` has the slot of each job.
        drawn = np.random.default_rng(seed).integers(self.count, size=self.count)
        rows, slots = _members(self.numbers, drawn)
        if not len(rows):
            raise InputError(f"{self.trace.card.file}: the sample of seed {seed} has no jobs. Choose a longer block")
        # Each job moves by the distance between its slot and the original position of its block.
        submit_s = self.trace.jobs["submit_s"].to_numpy()[rows] + (slots - drawn[slots]) * self.length_s
        return Draw(rows, np.maximum(submit_s, 0.0), slots)

    def sample(self, seed: int) -> Trace:
        """Return the jobs of `draw` as a trace."""
        sample = with_jobs_at(self.trace, *self.draw(seed))
        return with_note(sample, f"resampled in {self.count:,} blocks of {format_duration(self.block_ns)}")

    def notices(self) -> list[Notice]:
        """Return what the samples leave out, and the reasons to doubt intervals from them."""
        block = format_duration(self.block_ns)
        texts = []
        if left_out := int((self.numbers >= self.count).sum()):
            texts.append(f"resampling leaves out {counted(left_out, 'job')} of the last, incomplete block")
        if self.block_ns % DAY_NS and self.block_ns * self.count > DAY_NS:
            texts.append(f"blocks of {block} do not keep the daily cycle; whole days do")
        correlation = max(map(self._correlation, work_seconds(self.trace).values()))
        # Two standard errors of the autocorrelation of independent blocks.
        if correlation > 2 / np.sqrt(self.count):
            texts.append(
                f"consecutive blocks of {block} have similar loads (correlation {correlation:.2f}), so the samples "
                "lack the trace's long busy periods, and can understate waits. Choose a longer block"
            )
        return [Notice(DOUBTFUL_BLOCKS, f"{self.trace.card.file}: {text}") for text in texts]

    def _correlation(self, work: Floats) -> float:
        """Return the correlation between the total work of consecutive blocks, given the work of each job."""
        totals = np.bincount(self.numbers, work, self.count)[: self.count]
        deviations = totals - totals.mean()
        return float(deviations[1:] @ deviations[:-1] / (deviations @ deviations)) if deviations.any() else 0.0


def workflow_submit_s(jobs: pd.DataFrame) -> Floats:
    """Return for each job the first submit time of its workflow, or else its own."""
    submit_s = jobs["submit_s"]
    if WORKFLOW in jobs:
        submit_s = submit_s.groupby(jobs[WORKFLOW]).transform("min").fillna(submit_s)
    return np.asarray(submit_s)


def _first_of_group(jobs: pd.DataFrame, gap_s: float, longest_s: float) -> Floats:
    """Return for each job the first submit time of its group: the jobs of a user's session or of a workflow.

    A tenant that submits without a pause for more than `longest_s` is a team or a program, and has no sessions.
    """
    # A link is a pair of rows: a job and the previous job of its session, one of its parents, or the first
    # job of its workflow.
    links = _session_links(jobs, gap_s, longest_s)
    if PARENTS in jobs:
        row_of = {name: row for row, name in enumerate(jobs["job"])}
        for row, parents in jobs[PARENTS].dropna().items():
            links += [(row, row_of[name]) for name in parents.split(SEPARATOR) if name in row_of]
    if WORKFLOW in jobs:
        first_rows = jobs.index.to_series().groupby(jobs[WORKFLOW]).transform("min").dropna()
        links += zip(first_rows.index, first_rows.astype(np.int64), strict=True)

    # The groups are the connected components of these links.
    job_rows, linked_rows = np.array(links, dtype=np.int64).reshape(-1, 2).T
    graph = coo_array((np.ones(len(links)), (job_rows, linked_rows)), shape=(len(jobs), len(jobs)))
    _, group_of_job = connected_components(graph, directed=False)
    return np.asarray(jobs["submit_s"].groupby(group_of_job).transform("min"))


def _session_links(jobs: pd.DataFrame, gap_s: float, longest_s: float) -> list[tuple[Any, Any]]:
    """Return the row of each job that continues a session, with the row of the previous job of that session."""
    submit_s = jobs["submit_s"]
    tenants = jobs["tenant"]
    pause_s = submit_s.groupby(tenants).diff()  # NaN for a tenant's first job, which therefore starts a session.
    continues_session = pause_s < gap_s
    session_number = (~continues_session).groupby(tenants).cumsum()
    sessions = submit_s.groupby([tenants, session_number])
    is_short = sessions.transform("max") - sessions.transform("min") <= longest_s

    previous_row = jobs.index.to_series().groupby(tenants).shift()
    linked = previous_row[is_short & continues_session]
    return list(zip(linked.index, linked.astype(np.int64), strict=True))
