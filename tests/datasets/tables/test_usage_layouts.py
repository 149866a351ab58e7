"""The layouts of usage tables in public repositories are read right, or else refused.

Each case of usage_layouts.json has the `text` of such a table with invented values, and its `truth`: the seconds from
the start, and each pod's request and usage in millicores and bytes. A table with a column per pod has a `resource`.
"""

import json
from itertools import pairwise
from pathlib import Path

import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.simulation import RecordedUsage
from tests.support.shown_calls import shown_calls

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::UserWarning")]

CASES = {case["id"]: case for case in json.loads(Path(__file__).with_name("usage_layouts.json").read_bytes())}
UNCLEAR = ["cgroup-named", "cgroup-t-ms", "vm-percentages"]
# These have a line with the time beside each block of rows.
UNSUPPORTED = ["top-blocks-date-before", "top-blocks-epoch-after"]
COLUMNS = {"cpu": "cpu_demand_milli", "memory": "memory_used_bytes"}


def read(name, folder, **options):
    case = CASES[name]
    path = folder / "usage.csv"
    path.write_bytes(case["text"].encode())
    return RecordedUsage({case["resource"]: path} if "resource" in case else path, **options)


def check_run(usage, times, pods):
    """Simulate the pods, and compare their usage in the middle of each sample with the truth."""
    step = min((later - earlier for earlier, later in pairwise(times)), default=60) / 5
    table = {
        "namespace": [name.rpartition("/")[0] or "default" for name in pods],
        "pod": [name.rpartition("/")[2] for name in pods],
        "cpu_milli": [pod["request"]["cpu"] for pod in pods.values()],
        "memory_bytes": [pod["request"]["memory"] for pod in pods.values()],
    }
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 64, "memory": "512Gi"})
    run = k8slab.Simulation(cluster, k8slab.Workload.from_frame(table), usage=usage).run(times[-1] + 5 * step)
    bins = run.pod_usage(step)
    for name, pod in zip(table["pod"], pods.values(), strict=True):
        own = bins[bins["pod"] == name]
        rows = own["start_s"].searchsorted([time + 2.5 * step for time in times]) - 1
        for resource in COLUMNS.keys() & pod.keys():
            for found, expected in zip(own[COLUMNS[resource]].iloc[rows], pod[resource], strict=True):
                assert expected is None or found == pytest.approx(expected, rel=0.01, abs=1), (name, resource)


@pytest.mark.parametrize("name", [name for name in CASES if name not in (*UNCLEAR, *UNSUPPORTED)])
def test_layout_is_read_right(name, tmp_path):
    check_run(read(name, tmp_path), **CASES[name]["truth"])


@pytest.mark.parametrize("name", UNCLEAR)
def test_unclear_layout_is_refused_with_the_call_that_reads_it_right(name, tmp_path):
    with pytest.raises(InputError) as error:
        read(name, tmp_path)
    call = next(call for call in shown_calls(error.value) if name != "vm-percentages" or "cpu" not in call["columns"])
    check_run(read(name, tmp_path, **call), **CASES[name]["truth"])


@pytest.mark.parametrize("name", UNSUPPORTED)
def test_unsupported_layout_is_refused(name, tmp_path):
    with pytest.raises(InputError):
        read(name, tmp_path)
