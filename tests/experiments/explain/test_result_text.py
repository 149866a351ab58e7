"""The text of an explanation, and the questions that a loaded run can answer."""

import pandas as pd
import pytest

from k8slab import Run
from k8slab.analysis.explain.reporter import WaitTables
from k8slab.analysis.runtime.frame_mapping import RunFrames
from k8slab.analysis.runtime.input_summary import RunSettings
from k8slab.analysis.runtime.run_data import RunData
from k8slab.errors import InputError
from k8slab.experiments.explain.result import RunExplanation, history_frame


def explanation(count):
    return RunExplanation(
        "pod", "a", "Yes.", ("Why.",), history_frame((n * 10**9, f"e{n}") for n in range(1, count + 1))
    )


def test_times_are_aligned_and_twenty_events_are_shown_in_full():
    assert explanation(0).text == "Yes.\n\nWhy."
    lines = explanation(20).text.splitlines()[5:]
    assert (len(lines), lines[0], lines[-1]) == (20, "   1s  e1", "  20s  e20")


def test_longer_history_keeps_ten_events_at_each_end():
    lines = explanation(23).text.splitlines()[5:]
    assert (len(lines), lines[9:12]) == (21, ["  10s  e10", "  ...  3 more in .history", "  14s  e14"])


def test_json_keeps_the_times():
    assert RunExplanation.from_json(explanation(3).to_json()).text == explanation(3).text


def saved():
    longest = {"name": ["a", "b"], "wait_s": [90.0, 5.0], "cause": ["full", "quota"], "detail": ["A.", "B."]}
    data = RunData(
        settings=RunSettings("kube-default", 0, "fcfs", store_members=None),
        until_ns=100 * 10**9,
        built_frames=RunFrames({}),
        nodes_text="1 node",
        waiting_kind="job",
        wait_tables=WaitTables(pd.DataFrame({"cause": ["full"]}), pd.DataFrame(longest)),
    )
    return Run._from_data(data)


def test_loaded_run_explains_its_longest_waits():
    assert saved().explain().answer.startswith("Job a waited 1m 30s, mainly because the cluster was full")
    second = saved().explain("b", kind="job")
    assert second.answer == "Job b waited 5s, mainly because its ClusterQueue had too little quota available."
    assert second.details[0] == "B."
    assert saved().wait_causes("job")["cause"].tolist() == ["full"]


@pytest.mark.parametrize(
    ("method", "arguments"),
    [
        ("explain", {"at": 5}),
        ("explain", {"kind": "pod"}),
        ("explain", {"name": "c"}),
        ("wait_causes", {"kind": "pod"}),
        ("wait_causes", {"samples": 1}),
        ("wait_causes", {"samples": "all"}),
        ("longest_waits", {"kind": "pod"}),
    ],
)
def test_other_questions_need_the_live_run(method, arguments):
    with pytest.raises(InputError, match="need the live run"):
        getattr(saved(), method)(**arguments)
