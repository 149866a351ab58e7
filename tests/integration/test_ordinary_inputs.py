"""Ordinary installations and inputs work, or give an error that points at the cause."""

import io
import os
import subprocess
import sys
import tomllib

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.datasets.kubernetes.kinds.components import AUTOSCALER, find_container
from k8slab.errors import InputError, UnknownName
from tests.support.paths import ROOT


def python(*words, **variables):
    done = subprocess.run([sys.executable, *words], env=os.environ | variables, capture_output=True, timeout=240)
    assert done.returncode == 0, done.stderr
    assert b"Traceback" not in done.stderr
    return done.stdout.decode("cp1252")


@pytest.mark.long
def test_workers_stop_quietly_without_pgrep(tmp_path):
    required = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["dependencies"]
    assert any(name.startswith("psutil") for name in required)
    sweep = "k8slab.sweep(lambda size, seed: {'twice': 2 * size}, {'size': [1, 2]}, seeds=2, workers=2, progress=False)"
    assert python("-c", f"import k8slab; print(len({sweep}.frame))", PATH=str(tmp_path)).strip() == "4"


@pytest.mark.long
def test_command_prints_a_negative_difference_in_cp1252(tmp_path):
    nodes, pods, out = (str(tmp_path / name) for name in ("nodes.csv", "pods.csv", "out"))
    pd.DataFrame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"}).to_csv(nodes, index=False)
    pd.DataFrame({"pod": ["p", "q"], "cpu": 1, "memory": "1Gi"}).to_csv(pods, index=False)
    options = ["--cluster", nodes, "--workload", pods, "-p", "worst-fit", "-p", "best-fit", "--seeds", "2", "-o", out]
    printed = python("-m", "k8slab", "compare", *options, "--no-report", PYTHONIOENCODING="cp1252")
    assert " -1" in printed
    assert "\\u" not in printed


@pytest.mark.long
def test_import_leaves_the_standard_streams_alone():
    program = r"import sys, k8slab; print(sys.stdout.errors, sys.stderr.errors, '\u22125')"
    printed = python("-c", program, PYTHONIOENCODING="ascii:xmlcharrefreplace")
    assert printed.split() == ["xmlcharrefreplace", "backslashreplace", "&#8722;5"]


@pytest.mark.parametrize(
    ("kind", "argument", "records"),
    [
        (
            sim.ListedFailures,
            "events",
            [{"at": 5, "node": "a", "duration": pd.Timedelta("1h")}, {"at": 9, "node": "b"}],
        ),
        (sim.ListedFailures, "events", [{"at": 0.5, "node": "a", "duration": float("inf")}]),
        (sim.ListedFailures, "events", []),
        (sim.Store, "losses", [{"at": 1, "duration": 2, "members": 2}, {"at": 5, "duration": 2}]),
        (sim.ClusterAutoscaler, "groups", [{"name": "a", "instance_type": "general-4", "max_size": 3}]),
        (sim.Karpenter, "node_pools", [{"name": "a", "weight": 3}, {"name": "b", "zones": ["x", "y"]}]),
        (lambda metrics: sim.HorizontalAutoscaler("web", metrics=metrics), "metrics", [{"utilization": 60}]),
    ],
)
def test_frame_equals_its_list_of_records(kind, argument, records):
    frame = pd.DataFrame(records, index=range(7, 7 + len(records)))
    assert getattr(kind(**{argument: frame}), argument) == getattr(kind(**{argument: records}), argument)


@pytest.mark.long
def test_frame_of_failures_may_number_its_nodes_and_have_its_times_as_index():
    cluster = k8slab.Cluster.from_frame({"node": [1, 2, 3], "cpu": 4, "memory": "8Gi", "label:rack": [7, 8, 9]})
    events = pd.DataFrame([{"at": 60, "node": 1}, {"at": 90, "label": "rack", "value": 8}]).set_index("at")
    web = sim.Deployment("web", {"cpu": 1}, replicas=3)
    assert (
        "2 nodes failed" in k8slab.Simulation(cluster, web, faults=[sim.ListedFailures(events=events)]).run("1h").text
    )


@pytest.mark.parametrize("events", [{"at": 1, "node": "a"}, "failures.csv", [(1, "a")], None])
def test_other_events_are_rejected(events):
    with pytest.raises(InputError, match="expected a list of mappings"):
        sim.ListedFailures(events=events)


@pytest.mark.parametrize(
    ("headings", "ending"),
    [
        ("cpu_util cpu_cap memory", "; the nearest is 'cpu_cap'"),
        ("cpu memory_used_bytes MEM_TOTAL", "; the nearest is 'MEM_TOTAL'"),
        ("cpu_util gpu_milli memory", ""),
        ("cup_milli memory", "; the nearest is 'cup_milli'"),
    ],
)
def test_suggested_heading_has_the_same_meaning(headings, ending):
    with pytest.raises(InputError, match=rf"quantities\){ending}\. Found"):
        k8slab.Cluster.from_frame({"node": ["a"], **dict.fromkeys(headings.split(), 4)})


def test_unknown_column_suggests_a_measurement_only_for_a_typing_error():
    assert "did you mean" not in str(UnknownName("column", "cpu_cap", ["cpu_util", "gpu_cap"]))
    assert "did you mean 'cpu_util'" in str(UnknownName("column", "cpu_utl", ["cpu_util", "cpu_cap"]))


@pytest.mark.parametrize(
    ("read", "header", "name"),
    [
        (sim.RecordedLoad.from_file, "time,value", ""),
        (sim.RecordedLoad.from_file, "time,series,value", "a,"),
        (sim.RecordedUsage, "time,pod,cpu", "a,"),
    ],
)
def test_repeated_time_is_reported_with_its_line_as_written(read, header, name, tmp_path):
    rows = [f"2014-03-09 0{hour}:00,{name}{value}" for hour, value in [(1, ""), (3, 1), (2, 1), (3, 2), (4, 1)]]
    (tmp_path / "a.csv").write_text("\n".join([header, *rows]))
    with pytest.raises(InputError, match="line 5: time is '2014-03-09 03:00'"):
        read(tmp_path / "a.csv")


def test_invalid_amount_of_a_trace_is_shown_as_written():
    with pytest.raises(InputError, match="line 2: duration is '99999999h'"):
        k8slab.load_trace(io.StringIO("submit,duration,cpu\n0,99999999h,1"))


@pytest.mark.parametrize(
    ("fields", "is_found"),
    [
        ({"command": ["/cluster-proportional-autoscaler"], "args": ["--target=Deployment/coredns"]}, False),
        ({}, False),  # A snapshot has no commands.
        ({"command": ["sh", "-c", "exec /cluster-autoscaler --v=4"]}, True),
        ({"args": ["--nodes=1:3:pool"]}, True),
        ({"name": "aws-cluster-autoscaler"}, True),
    ],
)
def test_image_with_a_similar_name_is_not_enough_for_a_component(fields, is_found):
    container = {"name": "autoscaler", "image": "rancher/hardened-cluster-autoscaler:v1.9.0", **fields}
    assert (find_container({"spec": {"containers": [container]}}, AUTOSCALER) is container) == is_found


@pytest.mark.long
def test_what_if_names_a_component_by_its_command():
    image = "rancher/hardened-cluster-autoscaler:v1.9.0"
    container = {"name": "autoscaler", "image": image, "command": ["/cluster-proportional-autoscaler"]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "dns"}, "spec": {"containers": [container]}}
    with pytest.warns(UserWarning, match="it runs a pod autoscaler"):
        k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot()).apply([pod])
