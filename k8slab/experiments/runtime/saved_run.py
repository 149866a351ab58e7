"""Saving and loading the data of a run. A replay saves the run of each queue in the same form."""

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict, fields, is_dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
import pandas as pd

from k8slab.analysis.call_graph.summary import CallSummary
from k8slab.analysis.explain.checks import WaitChecks
from k8slab.analysis.explain.evidence import Evidence
from k8slab.analysis.explain.reporter import WaitTables
from k8slab.analysis.jobs.share_curves import ShareCurves
from k8slab.analysis.methods.clauses import Clause
from k8slab.analysis.runtime.backlog_growth import BacklogGrowth
from k8slab.analysis.runtime.frame_mapping import RunFrames
from k8slab.analysis.runtime.headline import FailedWork
from k8slab.analysis.runtime.input_summary import InputSummary, RunSettings
from k8slab.analysis.runtime.reporter import Metrics
from k8slab.analysis.runtime.result_names import DISPLACED
from k8slab.analysis.runtime.run_data import RunData
from k8slab.experiments.saved.folder import ResultReader, ResultWriter
from k8slab.experiments.saved.inputs import decode_notices
from k8slab.experiments.saved.policies import saved_policies
from k8slab.files.output import OutputFolder
from k8slab.policies import Policy
lazy from k8slab.analysis.runtime.plots.leading_plot import leads_with_jobs
lazy from k8slab.experiments.runtime.run import Run

# The fields of RunData that have files of their own.
_IN_FILES: Final = ("built_frames", "wait_tables", "manifest")


def write_run(run: Run, output: OutputFolder, suffix: str) -> dict[str, Path]:
    """Write the files of `Run.save`, and return the paths of the tables and the manifest."""
    # A run without a queue does not list its jobs, but its report may open with a plot of them.
    tables, attributes = encode_run(run._data(), ["jobs"] if leads_with_jobs(run) else [])
    writer = ResultWriter(output, "run")
    tables["summary"] = run.summary()
    paths = {name: writer.add_frame(name, table, suffix) for name, table in tables.items()}
    paths["manifest"] = writer.add_manifest(run.manifest())
    writer.finish(**attributes)
    return paths


def read_run(reader: ResultReader, custom: tuple[Policy, ...]) -> RunData:
    """Reverse `write_run`. The run calls no policy, so the caller's policies are only checked."""
    if custom:
        saved_policies([reader.manifest["policy"]], custom)
    tables = {name: reader.frame(name) for name in reader.frame_names if name != "summary"}
    return decode_run(tables, reader.attributes, reader.manifest)


def encode_run(data: RunData, unlisted: Iterable[str]) -> tuple[dict[str, pd.DataFrame], dict[str, Any]]:
    """Return the tables of a run, and its other data for JSON, apart from the manifest.

    `unlisted` names the frames to include even if the run does not list them.
    """
    frames = data.built_frames
    tables = dict(frames)
    unlisted = [name for name in unlisted if name not in tables and hasattr(frames, name)]
    tables |= {name: getattr(frames, name) for name in unlisted}
    wait_tables = {}
    if data.wait_tables is not None:
        # A custom reporter's frame keeps its file.
        wait_tables = {
            DISPLACED + name if name in tables else name: table for name, table in data.wait_tables._asdict().items()
        }
    attributes = {
        field.name: _plain(getattr(data, field.name)) for field in fields(data) if field.name not in _IN_FILES
    }
    return tables | wait_tables, attributes | {
        "metrics": None if data.metrics is None else encode_metrics(data.metrics),
        "unlisted_frames": unlisted,
        "wait_tables": list(wait_tables),
        "share_curves": _plain(frames.share_curves) if len(tables.get("jobs", ())) else None,
    }


def decode_run(
    tables: Mapping[str, pd.DataFrame], attributes: Mapping[str, Any], manifest: dict[str, Any] | None
) -> RunData:
    """Reverse `encode_run`. A field that the attributes lack has its default."""
    listed = dict(tables)
    wait_tables = [listed.pop(name) for name in attributes["wait_tables"]]
    others: dict[str, Any] = {name: listed.pop(name) for name in attributes["unlisted_frames"]}
    if attributes["share_curves"] is not None:
        curves = ShareCurves(**attributes["share_curves"])
        others["share_curves"] = curves._replace(largest=[(tenant, shares) for tenant, shares in curves.largest])
    frames = RunFrames(listed)
    for name, value in others.items():
        setattr(frames, name, value)
    names = [field.name for field in fields(RunData) if field.name not in _IN_FILES]
    values = {name: attributes[name] for name in names if attributes.get(name) is not None}
    values |= {name: decode(values[name]) for name, decode in _DECODERS.items() if name in values}
    return RunData(
        built_frames=frames, wait_tables=WaitTables(*wait_tables) if wait_tables else None, manifest=manifest, **values
    )


def encode_metrics(metrics: Metrics) -> list[list[str]]:
    """Return the name, value and unit of each metric. The value is text, because JSON has no NaN."""
    return [[name, json.dumps(np.asarray(value).item()), unit] for name, (value, unit) in metrics.items()]


def decode_metrics(rows: Iterable[list[str]]) -> Metrics:
    """Reverse `encode_metrics`."""
    return {name: (json.loads(value), unit) for name, value, unit in rows}


def _plain(value: Any) -> Any:
    """Return a value with its named tuples and dataclasses as dicts."""
    if is_dataclass(value) and not isinstance(value, type):
        return asdict(value)
    if hasattr(value, "_asdict"):
        return value._asdict()
    if isinstance(value, Mapping):
        return dict(value)
    return list(map(_plain, value)) if isinstance(value, list | tuple) else value


# How to rebuild the fields of RunData whose types JSON lacks.
_DECODERS: Final[dict[str, Callable[[Any], Any]]] = {
    "settings": lambda saved: RunSettings(**saved),
    "metrics": decode_metrics,
    "failed_work": lambda saved: FailedWork(**saved),
    "notices": decode_notices,
    "end_notices": decode_notices,
    "wait_checks": lambda saved: WaitChecks(**saved),
    "wait_evidence": lambda saved: [Evidence(**row) for row in saved],
    "input_summary": lambda saved: InputSummary(**saved),
    "input_clauses": lambda saved: tuple(Clause(**clause) for clause in saved),
    "usage_sentences": tuple,
    "usage_settings": tuple,
    "call_summary": lambda saved: CallSummary(**saved),
    "backlog": lambda saved: BacklogGrowth(**saved),
    "assumptions": tuple,
    "reporter_sentences": tuple,
}
