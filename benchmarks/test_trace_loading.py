"""Load a trace of a million rows, against `pandas.read_csv` on the same file."""

import subprocess
import sys
from functools import partial

import numpy as np
import pandas as pd
import pytest

from benchmarks.figures import publish_against
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.datasets import load_trace

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
ROWS = sized(1_000_000, 2_000)
# A new process's peak includes the interpreter and Arrow's buffers, which tracemalloc does not see.
PEAK_KIB = """
import re, sys, k8slab
k8slab.datasets.load_trace(sys.argv[1])
print(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1])
"""


def write_trace(path, kind: str) -> tuple[str, int]:
    """Write a trace, and return its separator and the sum of its run times."""
    rng = np.random.default_rng(0)
    submit, run = np.cumsum(rng.integers(0, 30, ROWS)), rng.integers(1, 80_000, ROWS)
    gpus, user = 2 ** rng.integers(0, 5, ROWS), pd.Series(rng.integers(0, 300, ROWS)).map("u{}".format)
    job, nodes = np.arange(ROWS) + 10**6, -(-gpus // 8)

    def dates(seconds):
        texts = pd.Series((np.datetime64("2024-01-01T00:00:00") + seconds).astype(str))
        return texts if kind == "sacct" else texts.str.replace("T", " ")

    if kind == "numbers":
        columns = {"job": job, "submit": submit + 0.5, "duration": run, "cpu": 4 * gpus, "gpus": gpus}
    elif kind == "helios":
        columns = {"job_id": job, "user": user, "vc": "vc1", "gpu_num": gpus, "cpu_num": 4 * gpus, "node_num": nodes}
        columns |= {"state": "COMPLETED", "submit_time": dates(submit), "start_time": dates(submit + 5)}
        columns |= {"end_time": dates(submit + 5 + run), "duration": run, "queue": 5}
    else:
        tres = {count: f"cpu={4 * count},gres/gpu={count},mem=64G,node={-(-count // 8)}" for count in 2 ** np.arange(5)}
        columns = {"JobID": job, "User": user, "Submit": dates(submit), "Start": dates(submit + 5)}
        columns |= {"Elapsed": dates(run).str[11:], "Timelimit": "1-00:00:00", "AllocTRES": pd.Series(gpus).map(tres)}
        columns |= {"State": "COMPLETED"}
    separator = "|" if kind == "sacct" else ","
    pd.DataFrame(columns).to_csv(path, sep=separator, index=False)
    return separator, int(run.sum())


@pytest.mark.parametrize(
    "kind",
    [
        "numbers",
        pytest.param("helios", marks=pytest.mark.published),
        "sacct",
    ],
)
def test_million_rows_load_against_read_csv(tmp_path, kind) -> None:
    path = tmp_path / "trace.csv"
    separator, run_s = write_trace(path, kind)
    _, pandas_s = cpu_seconds(partial(pd.read_csv, path, sep=separator), rounds=2)
    trace, trace_s = cpu_seconds(partial(load_trace, path), rounds=2)
    assert (len(trace), trace.jobs["duration_s"].sum()) == (ROWS, run_s)
    check_answer(trace.jobs[["submit_s", "duration_s", "gpu_milli"]])
    peak = int(subprocess.check_output([sys.executable, "-W", "ignore", "-c", PEAK_KIB, path])) * 1024
    result = f"{trace_s / pandas_s:.1f} times `pandas.read_csv` ({trace_s:.1f} s), peak {peak / 1e6:,.0f} MB"
    report(f"Load 1,000,000 rows ({kind}, {path.stat().st_size / 1e6:.0f} MB)", result)
    if kind == "helios":
        case = f"Read a job trace of {ROWS:,} rows in the Helios format"
        publish_against("`pandas.read_csv`, which only parses it", case, trace_s, pandas_s, limit=6)
    # sacct's durations and resource lists are text, which takes longer to parse.
    assert_full_size(trace_s / pandas_s <= (12 if kind == "sacct" else 5))
    assert_full_size(peak < 1e9)
