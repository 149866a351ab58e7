"""What a replay of windows says about their utilization, their statistics and their source."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.datasets import load_trace, window_suite

HOUR = 3600
NODE = {"node": ["a"], "cpu": 64, "memory": "64Gi", "amd.com/gpu": 10}
pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def replayed(count=18, gap_h=1, column="processors", **options):
    """Replay windows of four jobs of eight hours. At one job per hour, eight of ten processors would be busy."""
    log = load_trace(pd.DataFrame({"submit": np.arange(count) * gap_h * HOUR, "duration": 8 * HOUR, column: 1}))
    machine = {} if "cluster" in options else {column: 10}
    suite = window_suite({"log": log}, 4 * gap_h * HOUR, part="log/1", **machine, **{"warmup": 0, **options})
    return k8slab.replay(suite=suite, queues=["fcfs", "easy"], seeds=1, workers=1)


def low_utilization(result):
    return " ".join(notice.message for notice in result.notices if notice.code == "low-utilization")


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    "options", [{}, {"column": "gpus"}, {"column": "gpus", "cluster": k8slab.Cluster.from_frame(NODE)}]
)
def test_window_on_an_empty_machine_proposes_the_warmup_that_fills_it(options):
    with pytest.warns(k8slab.errors.InputWarning) as caught:
        empty = replayed(**options)
    # One, two and three jobs run in the three hours until the last submission.
    assert empty.by_input()["busy_percent"].tolist() == pytest.approx([20, 20])
    assert low_utilization(empty) in [str(warning.message) for warning in caught]
    assert 'warmup="8h"' in empty.text
    filled = replayed(warmup="8h", **options)
    assert "utilization was 80 %" in filled.text
    assert not low_utilization(filled)


@pytest.mark.long
def test_proposed_warmup_is_in_the_time_of_the_log():
    """The window's own load is 32 / 60, so its time is divided by 1.6875."""
    assert 'at 90 % load. Fill the machine first, with warmup="14h"' in low_utilization(replayed(gap_h=2, load=0.9))


@pytest.mark.long
def test_no_warmup_is_proposed_that_the_log_cannot_hold():
    assert "too short for the warm-up of 8h" in low_utilization(replayed(count=10))


@pytest.mark.long
def test_saved_windows_keep_their_utilization(tmp_path, undrawn):
    result = replayed()
    result.save(tmp_path)
    loaded = k8slab.load(tmp_path)
    assert loaded.text == result.text
    assert "utilization (%)" in loaded._report_html()


@pytest.mark.long
def test_methods_of_windows_claim_no_test():
    methods = replayed().methods()
    assert "were not tested" in methods
    assert "sign-flip" not in methods


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("header", "is_cited"),
    [
        ("Installation: our laboratory", False),
        ("Note: the format is at http://www.cs.huji.ac.il/labs/parallel/workload/swf.html", False),
        ("Information: http://www.cs.huji.ac.il/labs/parallel/workload/", True),
        ("Information: http://example.org/\n;   http://www.cs.huji.ac.il/labs/parallel/workload/", True),
        ("From the Parallel Workloads Archive", True),
    ],
)
def test_archive_is_cited_only_for_a_log_that_names_it(header, is_cited, tmp_path):
    path = tmp_path / "log.swf"
    path.write_text(f"; {header}\n; MaxProcs: 16\n1 0 -1 300 4 -1 -1 4 600 -1 1 1 1 -1 -1 -1 -1 -1\n")
    assert ("Data citation: Feitelson" in k8slab.replay(path, queues="fcfs").methods()) is is_cited
