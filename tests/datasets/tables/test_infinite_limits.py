"""In an optional limit, infinity means the same as an empty cell."""

import io

import numpy as np
import pandas as pd
import pytest

from k8slab import Workload
from k8slab.datasets import load_trace
from k8slab.domain.cluster.job_columns import DUE_IN_S
from k8slab.errors import InputError
from k8slab.simulation import InstanceCatalogue


def jobs(heading, cell, **options):
    text = f"job,submit,duration,cpu,{heading}\na,0,100,1,{cell}\nb,0,100,1,150\n"
    return load_trace(io.StringIO(text), **options).jobs


@pytest.mark.mostly_long
@pytest.mark.parametrize("cell", ["inf", "Infinity", "∞"])
@pytest.mark.parametrize("field", ["deadline", "due_in", "estimate", "max_per_node"])
def test_infinite_limit_of_a_job_is_no_limit(field, cell):
    columns = {field: "bound"}
    pd.testing.assert_frame_equal(
        jobs("bound", cell, columns=columns), jobs("bound", "", columns=columns), check_dtype=cell == "inf"
    )


def test_deadlines_found_by_their_heading_count_and_stay_a_column():
    found = jobs("deadline", "inf")
    np.testing.assert_equal(found[DUE_IN_S].tolist(), [np.nan, 150])
    np.testing.assert_equal(found["deadline"].tolist(), [np.nan, 150])


@pytest.mark.parametrize("heading", ["cpu_limit", "estimate_s"])
def test_infinite_limit_of_a_pod_is_no_limit(heading):
    infinite, empty = (
        Workload.from_frame({"pod": ["a", "b"], "cpu": 1, "memory": "1Gi", heading: [cell, 2]})
        for cell in (np.inf, None)
    )
    assert infinite.content_hash() == empty.content_hash()


def test_infinite_limit_of_an_instance_type_is_no_limit(tmp_path):
    path = tmp_path / "types.csv"
    path.write_text("instance_type,cpu,memory,price_per_hour,limit\na,2,8Gi,1,inf\nb,2,8Gi,1,3\n")
    assert [kind.limit for kind in InstanceCatalogue.load(path).values()] == [None, 3]


def test_negative_infinity_and_an_infinite_request_are_refused():
    with pytest.raises(InputError, match="bound is -inf"):
        jobs("bound", "-inf", columns={"deadline": "bound"})
    with pytest.raises(InputError, match="gpu is inf"):
        jobs("gpu", "inf")
