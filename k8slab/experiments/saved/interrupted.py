"""Saving the partial result of a simulation or a replay after Ctrl-C, without keeping the user waiting."""

from contextlib import suppress
from typing import Any

from k8slab._interrupts import OutOfTime, end_of_wrap_up_s, time_limit
from k8slab.domain.metrics.run_tables import TABLES
from k8slab.experiments.runtime.run import Run
from k8slab.experiments.saved.folder import TABLES_KIND, ResultWriter
from k8slab.files.output import OutputFolder
lazy from k8slab.experiments.jobs.comparison import QueueComparison


def write_interrupted(result: Run | QueueComparison, output: OutputFolder, **options: Any) -> bool:
    """Write a result without the causes of waits. If that is slow, write only what was recorded, and return False."""
    for run in [result] if isinstance(result, Run) else result.runs.values():
        run.wait_tables = run.wait_evidence = run.wait_checks = None
    end_s = end_of_wrap_up_s()
    with suppress(OutOfTime), time_limit(lambda: end_s):
        result.write_tables(output, **options)
        return True

    if isinstance(result, Run):
        frames = {name: result.built_frames[name] for name in ("pods", "nodes", *TABLES)}
    else:
        frames = {"jobs": result.built_jobs, "runs": result.built_frame}
    writer = ResultWriter(output, TABLES_KIND)
    for name, frame in frames.items():
        writer.add_frame(name, frame, **options)
    writer.add_manifest(result.manifest())
    writer.finish()
    return False
