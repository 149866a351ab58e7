"""The text, exports, pictures and saved form of a run agree with its frames."""

import io
import pickle
import re
import tempfile
from pathlib import Path

import pandas as pd
from matplotlib import pyplot

import k8slab
from k8slab.errors import InputError
from tests.laws.evidence import differ, fails, frames_differ, rows, runs_differ, unequal
from tests.laws.facts import SMALL
from tests.laws.registry import law


@law()
def text(x):
    faults, evicted, lost = x.frames.faults, x.actions("evict"), x.run.recoveries
    failed = faults[faults.detail.isin(["down", "partition", "not_ready", "delete"]) & (faults.fault != "spot")]
    failed = failed[(failed.start_ns > 0) | ~failed.node.isin(x.earlier_outages.node)]
    claims = {
        r"N nodes? \w+ down at the start": x.earlier_outages.node.nunique(),
        r"N pods? arrived": len(x.pods), r"N \w+ running on average": x.frames.utilization.pods_running.mean(),
        r"N pods? \w+ (?:never|not yet) scheduled": x.pods.bound_s.isna().sum(),
        r"N pods? [a-z, ]*evicted": (evicted.reason != "rollout").sum(),
        r"N pods? [a-z, ]*preempted": len(x.actions("preempt")),
        r"N nodes? failed": failed.node.nunique(), r"N recoveries took": lost.recovered_s.count(),
        r"N workloads? \w+ still recovering": lost.workload[lost.recovered_s.isna()].nunique(),
        r"N rollouts? got stuck": (x.frames.rollouts.state == "stuck").sum(),
        r"requested N %": x.metric["cpu_requested_mean"], r"crashed N time": (faults.fault == "Error").sum(),
        r"N jobs? \w+ too large": (x.frames.jobs.status == "too_large").sum(),
    }  # fmt: skip
    said = x.run.text
    for pattern, value in claims.items():
        if match := re.search(pattern.replace("N", r"(\d[\d,]*(?:\.\d+)?)"), said):
            yield (
                pattern,
                differ(float(match[1].replace(",", "")), value, 0.501 / 10 ** len(match[1].partition(".")[2])),
            )
    yield "no raw values", said * bool(re.search(r"\b(nan|inf|None)\b| -\d", said))
    yield "no columns or settings", said * bool(re.search(r"[a-z]_[a-z]|\w=|frames\.", said))
    yield "one format of durations", said * bool(re.search(r"\d\s(ms|s|min|h)\b", said))
    yield "scheduled on arrival", rows(x.pods, (x.pods.pending_s > 0) & ("Every pod was scheduled" in said))


@law(SMALL, share=0.12)
def export(x):
    for name, frame in x.frames.items():
        yield f"{name} as Parquet", frames_differ(pd.read_parquet(io.BytesIO(frame.to_parquet())), frame)
        # Labels are texts. CSV cannot say so, and pandas would turn the ratios "1" and "1.5" into 1.0 and 1.5.
        labels = {column: str for column in frame if column.startswith("label:")}
        yield f"{name} as CSV", frames_differ(pd.read_csv(io.StringIO(frame.to_csv(index=False)), dtype=labels), frame)
        yield f"{name} as pickle", frames_differ(pickle.loads(pickle.dumps(frame)), frame)
        for key in sorted({"pod", "node"} & set(frame)):
            yield f"{name} joins", fails(frame[[key]].merge, x.frames[f"{key}s"])


@law(SMALL, share=0.15)
def explanations(x):
    yield "causes add up", differ(x.run.wait_causes(kind="pod").wait_s.sum(), x.pods.pending_s.sum(), 0.01)
    for name in [*x.pods.nlargest(2, "pending_s").pod, *x.actions("evict", "preempt").pod[:1], *x.nodes.index[-1:]]:
        yield "explain", fails(lambda subject: x.run.explain(subject).text, name)


@law(share=0.3)
def cards(x):
    for name in "methods", "_repr_html_", "__repr__", "table", "to_latex", "summary", "to_frame", "manifest":
        yield name, fails(getattr(x.run, name))


def drawn(result):
    """Every plot is drawn, or refused with an InputError. The report is always written."""
    for name in dir(result.plot):
        if not name.startswith("_"):
            yield (
                f"plot.{name}",
                fails(lambda plot: plot().figure.canvas.draw(), getattr(result.plot, name), allowed=InputError),
            )
            pyplot.close("all")
    with tempfile.TemporaryDirectory() as folder:
        yield "report", fails(result.to_html, Path(folder, "report.html"))


@law(SMALL, share=0.02)
def pictures(x):
    yield from drawn(x.run)
    yield "explorer", fails(lambda: x.run.explore()._repr_html_(), allowed=InputError)


@law(SMALL, share=0.08)
def saved(x):
    with tempfile.TemporaryDirectory() as folder:
        x.run.save(folder)
        loaded = k8slab.load(folder)
        yield "run", runs_differ(loaded, x.run)
        yield "methods", unequal(loaded.methods(), x.run.methods())
        yield "card", fails(loaded._repr_html_)
