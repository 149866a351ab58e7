"""Text that a program prints without quoting, above all the output of sacct, loses no row."""

import io
from pathlib import Path

import pandas as pd
import pytest

from k8slab import Cluster, Workload
from k8slab.datasets import load_trace
from k8slab.errors import InputError

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

SAMPLES = Path(__file__).parent / "samples"
TRES = "billing=4,cpu=4,gres/gpu=2,mem=8G,node=2"
JOB = {"User": "ann", "Submit": "2026-03-13T09:00:00", "Elapsed": "01:00:00", "ReqTRES": "cpu=1,mem=1G,node=1"}
JOB |= {"AllocTRES": TRES, "NodeList": "n[1,3],m2", "State": "COMPLETED"}


def sacct(texts, field="JobName", position=1, delimiter="|", ending=""):
    rows = [["JobID", *JOB], *([str(job), *JOB.values()] for job in range(len(texts)))]
    for row, text in zip(rows, [field, *texts], strict=True):
        row.insert(position, text)
    return "".join(delimiter.join(row) + ending + "\n" for row in rows)


def read(text, **options):
    return load_trace(io.StringIO(text), **options)


def assert_has_jobs(trace, count):
    found = trace.jobs[["job", "tenant", "duration_s", "cpu_milli", "gpu_milli", "memory_bytes"]].values.tolist()
    assert found == [[str(job), "ann", 3600, 4000, 2000, 8 * 2**30] for job in range(count)]


@pytest.mark.long
@pytest.mark.parametrize("delimiter", ["|", ";", "\t", ",", "^|^", "@", "::"])
@pytest.mark.parametrize("position", [0, 1, 8])
def test_quotation_marks_in_sacct_output_are_text(delimiter, position):
    names = ['"big', "second", 'a "b" c', 'run"', '"']
    trace = read(sacct(names, position=position, delimiter=delimiter))
    assert_has_jobs(trace, 5)
    assert trace.jobs["JobName"].tolist() == names


@pytest.mark.long
@pytest.mark.parametrize("field", ["SystemComment", "SubmitLine"])
@pytest.mark.parametrize("position", [3, 8])
@pytest.mark.parametrize("ending", ["", "|"])
def test_free_text_may_hold_the_delimiter_and_line_breaks(field, position, ending):
    trace = read(sacct(["a|b", 'sbatch --wrap "x\n\ny | z\n# w"', "c"], field, position, ending=ending))
    assert_has_jobs(trace, 3)
    assert trace.jobs["line"].tolist() == [2, 3, 7]
    assert trace.jobs[field].str.split().tolist() == [
        ["a|b"],
        ["sbatch", "--wrap", '"x', "y", "|", "z", "#", 'w"'],
        ["c"],
    ]


@pytest.mark.parametrize("position", [1, 8])
def test_truncated_row_does_not_take_in_the_next_job(position):
    lines = sacct([*"abc"], position=position).split("\n")
    lines[2] = lines[2][:3]
    with pytest.raises(InputError, match="line 3: the row has 2 cells; the header has 9"):
        read("\n".join(lines))


@pytest.mark.long
@pytest.mark.parametrize("separator", ",;|")
def test_sacct_output_that_was_saved_again_as_csv_is_read(separator):
    names = ['"big', f"a{separator}b", "c"]
    frame = pd.DataFrame({"JobID": range(3), "JobName": names, **JOB, "Note": "x\ny"})
    trace = read(frame.to_csv(sep=separator, index=False))
    assert_has_jobs(trace, 3)
    assert trace.jobs["JobName"].tolist() == names


@pytest.mark.parametrize("state", ["DEADLINE", "FAILED", "CANCELLED by 7"])
@pytest.mark.parametrize(("field", "ran", "waited"), [("ElapsedRaw", 60, 0), ("End", "2026-03-13T09:01:00", None)])
def test_job_without_an_allocation_never_started(state, field, ran, waited):
    start = JOB["Submit"]
    rows = [f"1|{start}|{start}|{ran}|cpu=2|COMPLETED", f"2|{start}|{start}|{start if waited is None else 0}||{state}"]
    trace = read("\n".join([f"JobID|Submit|Start|{field}|AllocTRES|State", *rows]))
    assert trace.jobs[["job", "duration_s"]].values.tolist() == [["1", 60]]
    assert "skipped 1 job that never started" in str(trace.card)


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new"),
    [("", ""), ("|normal", ""), ("2000Mc|", "2000Mc||"), ("run\n", '"a|b\n'), ("run\n", "run|\n")],
    ids=["current", "no QOS", "ReqGRES", "free text", "parsable"],
)
def test_sacct_output_for_xdmod_needs_no_header(old, new):
    jobs = read((SAMPLES / "slurm.log").read_text().replace(old, new)).jobs
    found = jobs[["job", "tenant", "duration_s", "estimate_s", "cpu_milli", "line"]].values.tolist()
    assert found == [["900", "user0", 600, 7200, 8000, 1], ["901", "user1", 1200, 7200, 16000, 2]]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (sacct(["a"]).partition("\n")[2], "output of sacct --noheader"),
        ('{"meta": {"Slurm": {"release": "23.02"}}, "jobs": [{"job_id": 1}]}', "JSON output of sacct is not read"),
    ],
)
def test_other_output_of_sacct_is_refused_with_the_command_that_works(text, message):
    with pytest.raises(InputError, match=f"{message}.*sacct -a -P"):
        read(text)


@pytest.mark.long
def test_quotation_marks_in_a_shockwave_trace_are_text():
    text = (SAMPLES / "three_dynamic.trace").read_text().replace("Net-0", '"Net-0')
    assert read(text.replace("Net-2 (batch size 32)", 'Net-2"')).jobs["duration_s"].tolist() == [1200, 900, 600]


@pytest.mark.parametrize("separator", ",\t| ")
@pytest.mark.parametrize(
    ("load", "header", "cells"),
    [
        (Cluster.load, "node cpu memory", "4 8Gi"),
        (Workload.load, "pod cpu memory", "1 1Gi"),
        (load_trace, "job submit duration", "0 60"),
    ],
)
def test_stray_quotation_mark_in_any_table_swallows_no_rows(load, header, cells, separator):
    text = "\n".join([header, *(f"{name} {cells}" for name in ("a", '"b', "c", 'd"', "e"))])
    with pytest.raises(InputError, match="line 3: a quoted cell is not closed in that line"):
        load(io.StringIO(text.replace(" ", separator)))
