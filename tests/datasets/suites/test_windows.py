"""`window_suite`, and the keys window and load of a suite file."""

from pathlib import Path

import pandas as pd
import pytest

import k8slab
from k8slab.datasets import example_trace, load_suite, load_trace, window_suite
from k8slab.errors import InputError, InputWarning

# Four windows of 100 s, and one job of a fifth. Only the first window has a job of two processors.
SUBMITS = [0, 50, 100, 120, 200, 280, 300, 340, 410]


def jobs(submits=SUBMITS):
    return pd.DataFrame({"submit": submits, "duration": 10, "processors": [2] + [1] * (len(submits) - 1)})


def suite_of(submits=SUBMITS, window=100, load=None, **options):
    return window_suite({"log": load_trace(jobs(submits))}, window, load, **{"processors": 2, "warmup": 0, **options})


def submit_times(suite):
    return {name: suite.load(name)[1].jobs["submit_s"].tolist() for name in suite.inputs}


def write_file(head="window = 100\nload = 0.5", extra=""):
    jobs().to_csv("jobs.csv", index=False)
    tables = [f'[inputs.{name}]\ntrace = "jobs.csv"\nprocessors = 2\nwarmup = 0' for name in ("log", "other")]
    Path("logs.toml").write_text("\n".join([head, *tables, extra]))
    return "logs.toml"


@pytest.fixture(autouse=True)
def _in_temporary_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_early_windows_are_for_tuning_and_later_ones_for_reporting():
    assert submit_times(suite_of(part="tune")) == {"log/1": [0, 50], "log/2": [0, 20]}
    assert submit_times(suite_of()) == {"log/3": [0, 80], "log/4": [0, 40]}


def test_each_window_is_scaled_to_the_load():
    """Two processors at half load do 30 processor-seconds in 30 s, and 20 in 20 s."""
    assert submit_times(suite_of(load=0.5, part="tune")) == {"log/1": [0, pytest.approx(30)], "log/2": [0, 20]}


def test_jobs_larger_than_the_machine_add_no_load():
    log = load_trace(jobs([0, *SUBMITS]))
    with pytest.warns(InputWarning, match="left out 1 job larger than the machine"):
        suite = window_suite({"log": log}, 100, 0.5, processors=1, part="log/1", warmup=0)
    assert submit_times(suite) == {"log/1": [0, 40]}


def test_warm_up_precedes_each_window():
    suite = suite_of(warmup=100, part="tune")
    assert submit_times(suite) == {"log/1": [0, 50, 100, 120]}
    assert suite.load("log/1")[1].warmup_s == 100
    assert "warmup" not in suite.inputs["log/1"].options


def test_windows_run_on_the_pool_of_the_whole_log():
    log = jobs().drop(columns="duration").assign(start=SUBMITS, end=[submit + 10 for submit in SUBMITS])
    suite = window_suite({"log": load_trace(log)}, 100, None, warmup=0)
    assert suite.inputs["log/4"].options == {"processors": 2}


def test_load_on_a_cluster_counts_its_gpus():
    cluster = k8slab.Cluster.from_frame(pd.DataFrame({"node": ["a", "b"], "cpu": 64, "memory": "64Gi", "gpu": 2}))
    trace = load_trace(pd.DataFrame({"submit": SUBMITS, "duration": 10, "gpus": 1}))
    suite = window_suite(trace, 100, 0.5, cluster=cluster, warmup=0)
    assert list(submit_times(suite).values()) == [[0, 10], [0, 10]]
    assert suite.seeds == 16


def test_windows_without_a_load_are_named_and_left_out():
    with pytest.warns(InputWarning, match="^log: left out 2 windows .*: 2 and 3$"):
        suite = suite_of([0, 50, 250, 300, 395], load=0.5, part="all")
    assert {name: item.part for name, item in suite.inputs.items()} == {"log/1": "tune", "log/4": "report"}


def test_many_jobs_in_the_incomplete_window_are_reported():
    with pytest.warns(InputWarning, match="left out 3 of 5 jobs, in a last, incomplete window"):
        suite_of([0, 100, 200, 201, 202])


def test_only_generated_logs_count_as_synthetic():
    suite = window_suite(
        {"made": example_trace(200), "mine": load_trace(jobs([0, 3e4, 6e4]))}, "8h", processors=128, warmup=0
    )
    assert {item.log: item.is_synthetic for item in suite.inputs.values()} == {"made": True, "mine": False}


@pytest.mark.long
def test_logs_are_named_after_their_files():
    jobs().to_csv("site-2.1.csv.gz", index=False)
    assert list(window_suite("site-2.1.csv.gz", 200, processors=2, warmup=0).inputs) == ["site-2.1/2"]
    with pytest.raises(InputError, match="expected distinct names"):
        window_suite(["site-2.1.csv.gz"] * 2, 200)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"window": "1d"}, "0 usable windows of 1d; expected at least 2. Choose a shorter"),
        ({"window": 0}, "window"),
        ({"window": "1ms"}, "exceed the limit of 10,000"),
        ({"load": 0}, "load"),
        ({"load": 80}, "For 80 %, write 0.8"),
        ({"part": "test"}, "unknown part or input 'test'"),
        ({"cluster": "nodes.csv"}, "expected a k8slab.Cluster"),
    ],
)
def test_invalid_argument_is_refused(options, message):
    with pytest.raises(InputError, match=message):
        suite_of(**options)


@pytest.mark.long
def test_file_gives_the_windows_of_the_call():
    from_file = load_suite(f"{write_file()}:log/3")
    from_call = window_suite({"log": "jobs.csv"}, 100, 0.5, processors=2, warmup=0)
    assert list(from_file.inputs) == ["log/3"]
    assert from_file.digest("log/3") == from_call.digest("log/3")


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("selection", "names"),
    [
        ("report", ["log/3", "log/4"]),
        ("tune", ["log/1", "log/2", "other/1", "other/2", "other/3", "other/4"]),
        ("log", ["log/1", "log/2", "log/3", "log/4"]),
    ],
)
def test_log_with_a_part_has_all_its_windows_in_it(selection, names):
    file = write_file(extra='part = "tune"')
    assert list(load_suite(f"{file}:{selection}").inputs) == names


@pytest.mark.parametrize(
    ("head", "extra", "message"),
    [
        ("load = 0.5", "", "load scales windows"),
        ("", "window = 100", "move it above the first table"),
        ("window = 100\nload = 0.5", "load_factor = 2", "give only one"),
        ('window = "soon"', "", "logs.toml: .*window"),
        ('window = "1d"', "", "logs.toml, log 'log': .*Choose a shorter window"),
    ],
)
def test_invalid_file_is_refused(head, extra, message):
    with pytest.raises(InputError, match=message):
        load_suite(write_file(head, extra))


def test_each_window_follows_a_warm_up_of_its_own_length_by_default():
    log = {"log": load_trace(jobs(range(0, 400, 10)))}
    for options, sizes in (({}, [20, 20, 20]), ({"warmup": 0}, [10, 10, 10, 10])):
        suite = window_suite(log, 100, part="all", processors=2, **options)
        assert [len(suite.load(name, 0)[1]) for name in suite.inputs] == sizes


def long_jobs(duration_s, count=100):
    return pd.DataFrame({"submit": range(0, 10 * count, 10), "duration": duration_s, "processors": 1})


@pytest.mark.parametrize(("duration_s", "load", "warmup_s"), [(50, None, 100), (120, None, 300), (120, 0.15, 200)])
def test_default_warm_up_covers_twice_the_long_jobs_in_whole_windows(duration_s, load, warmup_s):
    """Jobs of 120 s are a load of 0.3, so at a load of 0.15, half the time of the log covers them."""
    long_jobs(duration_s).to_csv("jobs.csv", index=False)
    head = "window = 100" + ("" if load is None else f"\nload = {load}")
    Path("logs.toml").write_text(f'{head}\n[inputs.log]\ntrace = "jobs.csv"\nprocessors = 40')
    for suite in load_suite("logs.toml:all"), window_suite({"log": "jobs.csv"}, 100, load, processors=40, part="all"):
        assert len(suite.inputs) == 10 - warmup_s // 100
        assert len(suite.load("log/1")[1]) == (warmup_s + 100) // 10


def test_rare_long_job_without_much_work_does_not_lengthen_the_warm_up():
    log = load_trace(long_jobs([400] + [50] * 99))
    assert window_suite({"log": log}, 100, processors=40, part="all").load("log/1")[1].warmup_s == 100


def test_log_that_is_too_short_for_its_jobs_is_refused_until_the_warm_up_is_stated():
    log = {"log": load_trace(long_jobs(430))}
    with pytest.raises(InputError, match=r"too short .* warm-up of 15m that its jobs of 7m 10s need.* warmup"):
        window_suite(log, 100, processors=50)
    assert len(window_suite(log, 100, processors=50, warmup=100, part="all").inputs) == 9
