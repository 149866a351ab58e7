"""A data frame gets the same warnings about units as its CSV file."""

import io

import pandas as pd
import pytest

from k8slab import Cluster, Workload
from k8slab.datasets import load_trace
from k8slab.errors import InputWarning


def messages(read, source):
    with pytest.warns(InputWarning) as caught:
        read(source)
    return [str(warning.message).partition(": ")[2] for warning in caught]


@pytest.mark.parametrize(("kind", "key"), [(Cluster, "node"), (Workload, "pod")])
@pytest.mark.parametrize(
    "amounts",
    [{"memory": 32}, {"memory": 0.5}, {"memory": 512.0}, {"ephemeral-storage": 100}, {"cpu": 4000}],
    ids=str,
)
def test_frame_and_parquet_warn_as_csv_does(kind, key, amounts):
    frame = pd.DataFrame({key: ["a", "b"], "cpu": 1, "memory": "1Gi"} | amounts)
    expected = messages(kind.load, io.StringIO(frame.to_csv(index=False, float_format="%g")))
    assert messages(kind.from_frame, frame) == messages(kind.from_frame, frame.to_dict("list")) == expected
    pytest.importorskip("pyarrow")
    assert messages(kind.load, io.BytesIO(frame.to_parquet())) == expected


def test_frame_of_pods_warns_as_a_trace_too():
    frame = pd.DataFrame({"pod": ["a"], "cpu": 1, "memory": 32, "submit_s": 0, "duration_s": 60})
    assert "means 32 bytes" in messages(load_trace, frame)[0]


@pytest.mark.parametrize(
    "amounts", [{"memory_bytes": 32, "cpu (cores)": 4000}, {"memory (GiB)": 32, "cpu (milli)": 4000}]
)
def test_unit_in_the_heading_of_a_frame_needs_no_warning(amounts):
    assert not Cluster.from_frame({"node": ["a"], **amounts}).notices
