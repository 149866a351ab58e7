"""The frame, the metrics and the sentences of a run with start delays."""

import math
from collections.abc import Mapping
from functools import partial
from typing import Final

import numpy as np
import pandas as pd

from k8slab.analysis.frames.runtime import RUNNING
from k8slab.analysis.runtime.metric_text import format_in_text
from k8slab.analysis.runtime.reporter import Frames, Metrics, Reporter, Section
from k8slab.analysis.start_delays.intervals import FETCHED, FRAME, HELD, SHARED, item_words, needed_items
from k8slab.domain.arrays import Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.metrics.run_metrics import START_DELAY
from k8slab.domain.notices import Notice
from k8slab.units import format_duration, joined, listed
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.analysis.start_delays.plot import start_delays
lazy from k8slab.simulation.runtime.warmup import count_in_warmup
lazy from k8slab.simulation.runtime.world import World
lazy from k8slab.simulation.start_delays.controller import Held, Start, StartDelays

DELAY_PLOT: Final = "Start delays by kind and outcome"
_GIB: Final = 2**30
# By kind of item, the metric of its misses, and the words that follow that share in a text.
_MISSES: Final = {
    "image": ("image_miss_percent", "of the images had to be pulled"),
    "file": ("file_miss_percent", "of the input files had to be fetched"),
    "container": ("cold_start_percent", "of the starts were cold"),
}
_DTYPES: Final = {column.name: column.dtype for column in RUNNING["run_start_delays"]}


class StartDelayReporter(Reporter):
    """Reports how pods got their items, if the run has the setting `start_delays`."""

    def frames(self, run: RunRecord) -> Frames:
        delays = run.world.start_delays
        return {} if delays is None else {FRAME: partial(_frame, run.world, delays)}

    def metrics(self, run: RunRecord) -> Metrics:
        return start_delay_metrics(run)

    def sections(self, run: RunRecord) -> list[Section]:
        if (items := needed_items(run.built_frames)) is None or run._window.rows(items, "bound_s").empty:
            return []
        text = "The time from a pod's binding to its start. Wait times end at the binding, and do not include it."
        return [Section("Start delays", text, {DELAY_PLOT: partial(start_delays, run)})]

    def notices(self, run: RunRecord) -> list[Notice]:
        delays = run.world.start_delays
        if delays is None or not delays.early_reads:
            return []
        message = (
            f"Pods read {listed(delays.early_reads)} from storage before any pod had written them. Inputs imply no "
            "dependency, so name the writers in depends_on."
        )
        return [Notice("early-reads", message, len(delays.early_reads))]


def start_delay_metrics(run: RunRecord) -> Metrics:
    """Return the metrics of the bindings after the warm-up."""
    delays = run.world.start_delays
    if delays is None:
        return {}
    starts = [start for start in delays.starts if start.bound_ns >= run._window.start_ns and start.items]
    lengths_ns = [start.start_ns - start.bound_ns for start in starts if start.end_ns == start.start_ns]
    # Without any start, no pod was delayed. If all were aborted, their length is unknown.
    delay_s = (np.array(lengths_ns) if lengths_ns else np.array([np.nan if starts else 0])) / SECOND_NS
    metrics = {
        START_DELAY: (float(delay_s.mean()), "s"),
        "start_delay_p95": (float(np.percentile(delay_s, 95)), "s"),
        "start_delay_max": (float(delay_s.max()), "s"),
    }
    fetched_bytes = 0
    for _, caches in delays.stages:
        items = [item for start in starts for item in start.items if item.caches is caches]
        misses = [item for item in items if item.step.copy is None]
        metrics[_MISSES[caches.kind][0]] = (100 * len(misses) / len(items) if items else np.nan, "percent")
        if caches.is_exclusive:
            byte_ns = caches.unused_byte_ns(run.until_ns) - count_in_warmup(run.world, "unused_byte_ns")
            hours = byte_ns / _GIB / SECOND_NS / 3600
            metrics["idle_memory_gib_hours"] = (hours, "GiB-hours")
        else:
            finished = (copy for _, _, copy in misses if not copy.is_aborted and copy.ready_ns <= run.until_ns)
            fetched_bytes += sum(copy.item.size_bytes for copy in finished)
            metrics["fetched_gib"] = (fetched_bytes / _GIB, "GiB")
    return metrics


def _frame(world: World, delays: StartDelays) -> pd.DataFrame:
    """Return one row for each item of each start, in order of binding."""
    rows = []
    for start in delays.starts:
        names = world.state.pod_name(start.pod), world.state.node_name(start.node)
        start_s = start.start_ns / SECOND_NS if start.end_ns == start.start_ns else np.nan
        for held in start.items:
            item, ready_ns, _, _, source = held.step
            times_s = start.bound_ns / SECOND_NS, np.nan if held.copy.is_aborted else ready_ns / SECOND_NS, start_s
            what = held.caches.kind, item.name, item.size_bytes
            rows.append((*names, *what, _outcome(start, held), source and source.name, *times_s))
    return pd.DataFrame(rows, columns=list(_DTYPES)).astype(_DTYPES)


def _outcome(start: Start, held: Held) -> str:
    if held.step.copy is None:
        return FETCHED
    return HELD if held.copy.ready_ns <= start.bound_ns else SHARED


def delay_sentence(value: Mapping[str, float]) -> str:
    """Give the start delays and the misses from the metrics of a run; empty if it has no such setting."""
    if START_DELAY not in value:
        return ""
    shares = [(value.get(metric, math.nan), words) for metric, words in _MISSES.values()]
    misses = [f"{format_in_text(share, 'percent')} {words}" for share, words in shares if share > 0]
    if math.isnan(value[START_DELAY]):
        return "Every pod that needed an image, a file or a container was stopped before it had started."
    if not value[START_DELAY]:
        return "No pod had a start delay."
    mean, longest = (format_in_text(value[name], "s") for name in (START_DELAY, "start_delay_max"))
    length = mean if mean == longest else f"{mean} on average and at most {longest}"
    return (
        f"After their binding, pods waited {length} to start{'; ' if misses else ''}{joined(misses) if misses else ''}."
    )


def delayed_starts(world: World, pod_rows: Ints) -> list[Start]:
    """Return the starts of some pods that did not follow their binding at once."""
    rows = set(pod_rows.tolist())
    starts = () if world.start_delays is None else world.start_delays.starts
    return [start for start in starts if start.pod in rows and start.start_ns > start.bound_ns]


def items_ready_ns(start: Start) -> int:
    """Return when a pod was due to have its own items."""
    return max((held.step.ready_ns for held in start.items), default=start.bound_ns)


def delay_text(start: Start) -> str:
    """Return a predicate such as "waited 10s for the image web:1"."""
    awaited = [
        item_words(held.caches.kind, held.step.item.name) for held in start.items if _outcome(start, held) != HELD
    ]
    if start.start_ns > items_ready_ns(start):
        awaited.append("the rest of its gang")
    ending = "" if start.end_ns == start.start_ns else ", and was stopped before it had started"
    return f"waited {format_duration(start.end_ns - start.bound_ns)} for {listed(awaited)}{ending}"
