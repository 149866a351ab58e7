"""Saving and loading placements and comparisons.

The archive holds the inputs and the *decisions*, which are the fields of a placement.
"""

import json
from collections.abc import Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any, Final

import numpy as np
import pandas as pd

from k8slab._compat import with_current_names
from k8slab.experiments import manifest as manifests
from k8slab.experiments.saved.folder import ResultReader, ResultWriter
from k8slab.experiments.saved.inputs import decode_inputs, encode_inputs
from k8slab.experiments.saved.policies import saved_policies
from k8slab.experiments.saved.tables import decode_frame, describe_columns
from k8slab.experiments.scheduling.orders import order_nodes
from k8slab.files.csv_writer import csv_text
from k8slab.files.output import OutputFolder
from k8slab.policies import Policy
from k8slab.policies.results import Eviction
lazy from k8slab.datasets import Cluster, Workload
lazy from k8slab.experiments.scheduling.comparison import Comparison
lazy from k8slab.experiments.scheduling.placement import Placement

DECISIONS: Final = "decisions.json"
ASSIGNMENTS: Final = "assignments.json"
# The inputs are stored separately. Durations are omitted, so that equal results give identical files.
_NOT_DECISIONS: Final = ("cluster", "workload", "policy", "seconds", "_versions")


def write_placement(placement: Placement, output: OutputFolder) -> list[Path]:
    """Write the files of `Placement.save`."""
    writer = ResultWriter(output, "placement")
    decisions = _json(_decisions(placement))
    return [
        writer.add_frame("placement", placement.to_frame()),
        writer.add_manifest(placement.manifest()),
        writer.add_archive({**encode_inputs(placement.cluster, placement.workload), DECISIONS: decisions}),
        writer.finish(policy=manifests.describe_policy(placement.policy)),
    ]


def read_placement(kind: type[Placement], reader: ResultReader, custom: tuple[Policy, ...]) -> Placement:
    """Reverse `write_placement`."""
    (policy,) = saved_policies([reader.attributes["policy"]], custom)
    return _placement(kind, *decode_inputs(reader.archive), policy, json.loads(reader.archive[DECISIONS]), reader)


def write_comparison(comparison: Comparison, writer: ResultWriter) -> list[Path]:
    """Write the files of `Comparison.save`, and return the paths of the tables and the manifest.

    The runs that the report shows and the sensitivity to the node order are saved only if they have been computed.
    """
    baselines = [comparison.baseline] if comparison.current is None else [comparison.baseline, comparison.CURRENT]
    tables = list(map(comparison.differences, baselines))
    frames = {
        "runs": comparison.built_frame,
        "curves": comparison.built_curves,
        "summary": comparison.summary(),
        # If all tables are empty, the first one supplies the columns.
        "differences": pd.concat(list(filter(len, tables)) or tables[:1], ignore_index=True),
    }
    examples = vars(comparison).get("_examples", {})
    sensitivity = vars(comparison).get("_sensitivity")
    paths = [writer.add_frame(name, frame) for name, frame in frames.items()]
    paths.append(writer.add_manifest(comparison.manifest()))
    decisions = {name: _decisions(placement) for name, placement in examples.items() if name != comparison.CURRENT}
    inputs = encode_inputs(comparison.cluster, comparison.workload)
    if comparison._assignments:
        inputs[ASSIGNMENTS] = _json(comparison._assignments)
    writer.add_archive({**inputs, DECISIONS: _json(decisions)})
    writer.finish(
        dominant=comparison.dominant,
        current=None if comparison.current is None else dict(comparison.current),
        sensitivity=None if sensitivity is None else _encode_inline(sensitivity),
    )
    return paths


def read_comparison(
    kind: type[Comparison], of_runs: type[Placement], reader: ResultReader, custom: tuple[Policy, ...]
) -> Comparison:
    """Reverse `write_comparison`. The classes are arguments, because their modules import this one."""
    manifest = reader.manifest
    attributes = reader.attributes
    frame = reader.frame("runs")
    cluster, workload = decode_inputs(reader.archive)
    policies = {policy.name: policy for policy in saved_policies(manifest["policies"], custom)}
    assignments = json.loads(reader.archive.get(ASSIGNMENTS, b"[]"))
    comparison = kind(
        cluster,
        workload,
        tuple(policies.values()),
        tuple(manifest["seeds"]),
        departures=np.array(manifest["departures"], dtype=np.int64) if "departures" in manifest else None,
        dominant=attributes["dominant"],
        current=attributes["current"],
        _versions=manifest["versions"],
        _is_timed=manifest.get("timed", False),
        _with_model=tuple(manifest.get("with_model", ())),
        _unrepeatable=tuple(manifest.get("unrepeatable", ())),
        _assignments=tuple((name, seed, np.array(rows, dtype=np.int64)) for name, seed, rows in assignments),
        frame=frame,
        curves=reader.frame("curves"),
        timings=frame[["policy", "seed"]].assign(seconds=np.nan),
        **{name: manifest[name] for name in ("order", "baseline", "daemons_first", "node_order", "gpu_model")},
    )
    examples = {}
    for name, decisions in json.loads(reader.archive[DECISIONS]).items():
        ordered = order_nodes(cluster, comparison.node_order, decisions["values"]["seed"])
        examples[name] = _placement(of_runs, ordered, workload, policies[name], decisions, reader)
    vars(comparison)["_examples"] = examples
    if attributes["sensitivity"] is not None:
        vars(comparison)["_sensitivity"] = _decode_inline(attributes["sensitivity"])
    return comparison


def _decisions(placement: Placement) -> dict[str, Any]:
    """Return the fields of a placement for `_json`: its arrays, and its other values."""
    values = {field.name: getattr(placement, field.name) for field in fields(placement)}
    decisions: dict[str, Any] = {"arrays": {}, "values": {}}
    for name, value in values.items():
        if isinstance(value, np.ndarray):
            decisions["arrays"][name] = {"dtype": value.dtype.name, "shape": value.shape, "data": value}
        elif name not in _NOT_DECISIONS:
            decisions["values"][name] = value
    if manifests.custom_plugins(manifests.describe_policy(placement.policy)):
        # Finding the reasons runs the plugins, whose code is not saved.
        decisions["unschedulable"] = _encode_inline(placement.unschedulable())
    return decisions


def _placement(
    kind: type[Placement],
    cluster: Cluster,
    workload: Workload,
    policy: Policy,
    decisions: Mapping[str, Any],
    reader: ResultReader,
) -> Placement:
    """Reverse `_decisions`."""
    values: dict[str, Any] = dict(with_current_names(kind, decisions["values"]), _versions=reader.manifest["versions"])
    # JSON has turned the tuples into lists.
    values |= {name: tuple(value) for name, value in values.items() if isinstance(value, list)}
    values["evictions"] = tuple(Eviction(*eviction) for eviction in values["evictions"])
    for name, array in decisions["arrays"].items():
        values[name] = np.array(array["data"], dtype=array["dtype"]).reshape(array["shape"])
        values[name].setflags(write=False)
    placement = kind(cluster, workload, policy, seconds=np.nan, **values)
    if "unschedulable" in decisions:
        vars(placement)["_recorded_reasons"] = _decode_inline(decisions["unschedulable"])
    return placement


def _json(value: Any) -> bytes:
    """Encode data that may hold NumPy's arrays and numbers."""
    return json.dumps(value, default=lambda array: array.tolist()).encode()


def _encode_inline(frame: pd.DataFrame) -> dict[str, Any]:
    return {"csv": csv_text(frame), "columns": describe_columns(frame)}


def _decode_inline(stored: Mapping[str, Any]) -> pd.DataFrame:
    return decode_frame(stored["csv"].encode(), ".csv", stored["columns"])
