"""The formats of measured usage, and the option --usage."""

import json

import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.cli.usage_option import read_usage_option
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import RandomUsage, RecordedUsage, Usage

GIB = 2**30
SACCT = """JobID|Submit|Start|Elapsed|AllocTRES|State|TotalCPU|MaxRSS|NTasks
7|2024-01-01T00:00:00|2024-01-01T00:00:00|00:10:00|cpu=4,mem=8G,node=1|COMPLETED|25:00.000||
7.batch|2024-01-01T00:00:00|2024-01-01T00:00:00|00:10:00|cpu=4,mem=8G,node=1|COMPLETED|00:01.000|1024K|1
7.0|2024-01-01T00:00:00|2024-01-01T00:00:00|00:09:00|cpu=4,mem=8G,node=1|COMPLETED|24:59.000|1048576K|4
"""
SWF = "; MaxProcs: 8\n1 0 0 100 4 50 1048576 4 -1 -1 1 1 1 1 1 1 -1 -1\n"


def written(folder, name, text):
    (folder / name).write_text(text)
    return folder / name


def rows(source):
    return RecordedUsage(source).frame.to_numpy().tolist()


def answer(*series):
    result = [{"metric": labels, "values": values} for labels, values in series]
    return {"status": "success", "data": {"resultType": "matrix", "result": result}}


def test_table_has_units_in_cells_or_headings(tmp_path):
    file = written(tmp_path, "usage.csv", "pod,time,cpu (m),memory\na,60,500,2Gi\na,0,250,1Gi\n")
    assert rows(file) == [["a", 0, 0.25, GIB], ["a", 60, 0.5, 2 * GIB]]


def test_different_values_at_one_time_are_rejected():
    with pytest.raises(InputError, match="'a' has different values of cpu at the same time"):
        RecordedUsage(pd.DataFrame({"pod": "a", "cpu": [1, 2]}))


@pytest.mark.long
def test_fragments_of_opendc_follow_one_another(tmp_path):
    pytest.importorskip("pyarrow")
    pd.DataFrame({"id": [1, 2], "cpu_count": 4, "cpu_capacity": 8000.0}).to_parquet(tmp_path / "tasks.parquet")
    fragments = {"id": [1, 2, 1], "duration": [30_000, 60_000, 5000], "cpu_usage": [1000.0, 8000.0, 3000.0]}
    pd.DataFrame(fragments).to_parquet(tmp_path / "fragments.parquet")
    assert rows(tmp_path) == rows(tmp_path / "fragments.parquet") == [["1", 0, 0.5], ["1", 30, 1.5], ["2", 0, 4]]


def test_task_usage_of_google_leaves_out_the_time_between_attempts(tmp_path):
    lines = ["600000000,900000000,31,0,9,0.25,0.5", "1200000000,1500000000,31,0,8,0.5,0.25"]
    file = written(tmp_path, "part-00000-of-00500.csv", "".join(f"{line}{',0' * 13}\n" for line in lines))
    with pytest.warns(InputWarning, match="1 stands for 64 cores"):
        assert rows(file) == [["31/0", 0, 16, 128 * GIB], ["31/0", 300, 32, 64 * GIB]]


@pytest.mark.long
def test_sacct_gives_the_mean_cpu_and_the_peak_of_the_largest_step(tmp_path):
    assert rows(written(tmp_path, "jobs.txt", SACCT)) == [["7", 0, 2.5, 4 * GIB]]


def test_sacct_without_gathered_usage_is_rejected(tmp_path):
    with pytest.raises(InputError, match="has no usage"):
        RecordedUsage(written(tmp_path, "jobs.txt", "JobID|Elapsed|TotalCPU|MaxRSS\n7|00:10:00|00:00:00|\n"))


@pytest.mark.long
def test_replay_uses_the_usage_in_its_trace(tmp_path):
    file = written(tmp_path, "log.swf", SWF)
    assert rows(file) == [["1", 0, 2, 4 * GIB]]
    run = k8slab.replay(file, queues="fcfs", usage="trace").runs["fcfs"]
    assert run.pod_usage()[["cpu_requested_milli", "cpu_used_milli"]].to_numpy().tolist() == [[4000, 2000]]


def test_range_queries_add_up_the_containers_of_a_pod(tmp_path):
    pod = {"namespace": "shop", "pod": "web-0"}
    cpu = answer(
        (pod | {"container": "app"}, [[1.7e9, "0.5"], [1.7e9 + 60, "1"]]),
        (pod | {"container": "proxy"}, [[1.7e9, "0.25"], [1.7e9 + 60, "0.25"]]),
    )
    source = {"cpu": written(tmp_path, "cpu.json", json.dumps(cpu)), "memory": answer((pod, [[1.7e9, str(GIB)]]))}
    frame = RecordedUsage(source).frame
    assert frame[["pod", "time_s", "cpu"]].to_numpy().tolist() == [["shop/web-0", 0, 0.75], ["shop/web-0", 60, 1.25]]
    assert frame["memory"][0] == GIB


@pytest.mark.parametrize(
    ("labels", "message"),
    [
        ([{"pod": "a", "__name__": "container_cpu_usage_seconds_total"}], "is a counter"),
        ([{"node": "a"}], "names no pod or workload"),
    ],
)
def test_range_query_that_would_be_misread_is_rejected(labels, message):
    with pytest.raises(InputError, match=message):
        RecordedUsage({"cpu": answer(*((item, [[1.7e9, "1"]]) for item in labels))})


def test_nan_sample_of_a_range_query_is_skipped_with_a_notice():
    cpu = answer(({"pod": "a"}, [[1.7e9, "1"], [1.7e9 + 60, "NaN"], [1.7e9 + 120, "2"]]))
    with pytest.warns(InputWarning, match="skipped 1 of 3 samples for being NaN, such as that of 'a' at 2023-11-14"):
        assert RecordedUsage({"cpu": cpu}).frame["time_s"].tolist() == [0, 120]


@pytest.mark.parametrize("value", ["+Inf", "-Inf", "-1"])
def test_infinite_or_negative_sample_of_a_range_query_is_rejected(value):
    with pytest.raises(InputError, match=r"the query of cpu: 'a' has the value .* at 2023-11-14"):
        RecordedUsage({"cpu": answer(({"pod": "a"}, [[1.7e9, value]]))})


def test_option_takes_words_and_fractions():
    assert read_usage_option(["random"]) == RandomUsage()
    assert read_usage_option(["cpu=0.4", "memory=0.5"]) == Usage(0.4, 0.5)
    with pytest.raises(InputError, match="at most once each"):
        read_usage_option(["cpu=0.4", "cpu=0.5"])


@pytest.mark.long
def test_commands_pass_the_option_on(tmp_path):
    scenario = 'until = "1h"\ncluster = {nodes = 1}\ndeployment = [{name = "web", requests = {cpu = 1}}]'
    commands = {
        "recorded usage": ["replay", str(written(tmp_path, "log.swf", SWF)), "-q", "fcfs", "--usage", "trace"],
        "40% of CPU": ["simulate", str(written(tmp_path, "a.toml", scenario)), "--usage", "cpu=0.4"],
    }
    for expected, command in commands.items():
        out = tmp_path / command[0]
        assert CliRunner().invoke(app, [*command, "--no-report", "--out", str(out)]).exit_code == 0
        assert expected in json.loads((out / "manifest.json").read_text())["usage"]["summary"]


def test_times_of_a_job_count_from_its_first_sample():
    samples = pd.DataFrame({"job": ["a", "b", "a", "b"], "time": [100, 500, 130, 560], "cpu": [1, 2, 3, 4]})
    assert rows(samples) == [["a", 0, 1], ["a", 30, 3], ["b", 0, 2], ["b", 60, 4]]


def test_folder_of_opendc_without_fragments_is_rejected(tmp_path):
    (tmp_path / "tasks.parquet").touch()
    with pytest.raises(InputError, match=r"has no usage; expected fragments\.parquet or trace\.parquet"):
        RecordedUsage(tmp_path)
