"""A data frame gets the same errors about units as its CSV file."""

import io

import pandas as pd
import pytest

from k8slab import Cluster, Workload
from k8slab.datasets import load_trace
from k8slab.errors import InputError


def message(read, source):
    with pytest.raises(InputError) as caught:
        read(source)
    return str(caught.value).partition(": ")[2].partition(". Found")[0]


@pytest.mark.parametrize(("kind", "key"), [(Cluster, "node"), (Workload, "pod")])
@pytest.mark.parametrize(
    "amounts",
    [{"memory": 32}, {"memory": 0.5}, {"memory": 512.0}, {"ephemeral-storage": 100}, {"cpu": 4000}],
    ids=str,
)
def test_frame_and_parquet_are_refused_as_csv_is(kind, key, amounts):
    frame = pd.DataFrame({key: ["a", "b"], "cpu": 1, "memory": "1Gi"} | amounts)
    expected = message(kind.load, io.StringIO(frame.to_csv(index=False, float_format="%g")))
    assert message(kind.from_frame, frame) == message(kind.from_frame, frame.to_dict("list")) == expected
    pytest.importorskip("pyarrow")
    assert message(kind.load, io.BytesIO(frame.to_parquet())) == expected


def test_frame_of_pods_is_refused_as_a_trace_too():
    frame = pd.DataFrame({"pod": ["a"], "cpu": 1, "memory": 32, "submit_s": 0, "duration_s": 60})
    assert "means 32 B" in message(load_trace, frame)


@pytest.mark.parametrize(
    "amounts", [{"memory_bytes": 2**35, "cpu (cores)": 4000}, {"memory (GiB)": 32, "cpu (milli)": 4000}]
)
def test_unit_in_the_heading_of_a_frame_needs_no_warning(amounts):
    assert not Cluster.from_frame({"node": ["a"], **amounts}).notices


@pytest.mark.parametrize("heading", ["memory_bytes", "Memory (bytes)", "Memory (KiB)"])
def test_node_with_a_few_bytes_is_refused_until_the_call_gives_a_unit(heading):
    nodes = {"node": ["a"], "cpu": 4, heading: 64}
    with pytest.raises(InputError, match=r"too small for a node.*units={'memory': 'Gi'}.* for 64 GiB"):
        Cluster.from_frame(nodes)
    assert Cluster.from_frame(nodes, units={"memory": "Gi"}).allocatable[1, 0] == 64 * 2**30
    assert Cluster.from_frame(nodes, units={"memory": "bytes"}).allocatable[1, 0] == 64


def test_saved_node_with_a_few_bytes_is_read_as_it_is(tmp_path):
    cluster = Cluster.of(["a"], [4000, 64, 110])
    cluster.save(tmp_path / "nodes.csv")
    for read in Cluster.load(tmp_path / "nodes.csv"), Cluster.from_frame(cluster.to_frame()):
        assert read.content_hash() == cluster.content_hash()
