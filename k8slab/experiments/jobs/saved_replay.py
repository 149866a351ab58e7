"""Saving and loading a replay.

The CSV files stack the main tables of all queues. The archive has the rest of each queue's run, compressed.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import pandas as pd

from k8slab.analysis.jobs.job_frames import has_interruptions
from k8slab.analysis.jobs.workflow_frames import built_workflows
from k8slab.analysis.trials.trials import stacked
from k8slab.domain.metrics.run_metrics import WORKFLOW_JCT
from k8slab.experiments.runtime.run import Run
from k8slab.experiments.runtime.saved_run import decode_metrics, decode_run, encode_metrics, encode_run
from k8slab.experiments.saved.folder import QUEUE_RUNS, ResultReader, ResultWriter
from k8slab.experiments.saved.inputs import decode_notices
from k8slab.experiments.saved.tables import column_types, decode_frame, describe_columns, with_types
from k8slab.files.csv_writer import csv_bytes
lazy from k8slab.experiments.jobs.comparison import QueueComparison

# The archive does not repeat these large tables if the folder has them.
_SHARED_TABLES: Final = ("jobs", "pod_intervals", "job_segments")


def write_replay(replay: QueueComparison, writer: ResultWriter) -> dict[str, Path]:
    """Write the files of `QueueComparison.save`, except the report, and return their paths by name."""
    tables = _stacked_tables(replay)
    unlisted = [name for name in ("jobs", "job_segments") if name in tables]
    archive = {}
    entries = {}
    for position, (queue, run) in enumerate(replay.runs.items()):
        data = run._data()
        own_tables, attributes = encode_run(data, unlisted)
        described: dict[str, Any] = {}
        for name, table in own_tables.items():
            if name in _SHARED_TABLES and name in tables:
                described[name] = {"file": None, "columns": column_types(table)}
            else:
                file = f"{position}/{name}.csv"
                described[name] = {"file": file, "columns": describe_columns(table)}
                archive[file] = csv_bytes(table)
        entries[queue] = {"tables": described, "attributes": attributes, "manifest": data.manifest}
    archive_path = writer.add_archive({**archive, QUEUE_RUNS: json.dumps(entries).encode()})
    paths = writer.write(
        tables,
        replay.manifest(),
        about=replay._about,
        notices=list(map(asdict, replay.notices)),
        metrics={queue: encode_metrics(metrics) for queue, metrics in replay.metrics.items()},
    )
    return {**paths, "archive": archive_path}


def read_replay(kind: type[QueueComparison], reader: ResultReader) -> QueueComparison:
    """Reverse `write_replay`."""
    tables = {name: reader.frame(name) for name in reader.frame_names}
    saved = reader.attributes
    entries = json.loads(reader.archive[QUEUE_RUNS])
    return kind._restored(
        runs={queue: _read_queue_run(queue, entry, tables, reader.archive) for queue, entry in entries.items()},
        metrics={queue: decode_metrics(rows) for queue, rows in saved["metrics"].items()},
        frame=tables["runs"],
        jobs=tables["jobs"],
        kueue_frames={name: table for name, table in tables.items() if name.startswith("kueue_")},
        warmup_ns=reader.manifest["warmup_ns"],
        notices=decode_notices(saved["notices"]),
        _about=saved["about"],
        _manifest=reader.manifest,
    )


def _stacked_tables(replay: QueueComparison) -> dict[str, pd.DataFrame]:
    frames = {queue: run.built_frames for queue, run in replay.runs.items()}
    tables = {
        "jobs": replay.built_jobs,
        "summary": replay.built_summary,
        "runs": replay._ordered_frame(),
        "differences": replay.differences(),
    }
    if replay.trials.column(WORKFLOW_JCT):
        tables["workflows"] = stacked({queue: built_workflows(own) for queue, own in frames.items()})
    for name in ["job_segments", "pod_intervals"] if has_interruptions(replay.built_jobs) else ["pod_intervals"]:
        if all(hasattr(own, name) for own in frames.values()):
            tables[name] = replay._by_queue(name)
    if all(run.wait_tables is not None for run in replay.runs.values()):
        tables |= {"wait_causes": replay.wait_causes(), "longest_waits": replay.longest_waits()}
    return tables | replay.kueue_frames


def _read_queue_run(
    queue: str, entry: Mapping[str, Any], shared: Mapping[str, pd.DataFrame], archive: Mapping[str, bytes]
) -> Run:
    tables = {}
    for name, described in entry["tables"].items():
        file = described["file"]
        if file is None:
            rows = shared[name][shared[name]["queue"] == queue].reset_index(drop=True)
            tables[name] = with_types(rows, described["columns"])
        else:
            tables[name] = decode_frame(archive[file], file, described["columns"])
    return Run._from_data(decode_run(tables, entry["attributes"], entry["manifest"]))
