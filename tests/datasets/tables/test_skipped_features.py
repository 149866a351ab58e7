"""The warning for a skipped column names the call of the feature that its heading suggests."""

import ast
import re

import pandas as pd
import pytest

from k8slab import Cluster, Workload
from k8slab.datasets import load_trace
from k8slab.domain.cluster.job_columns import WORKFLOW
from k8slab.errors import InputWarning
from k8slab.simulation import InstanceCatalogue

PODS = {"pod": ["a", "b"], "cpu": 1, "memory": "1Gi"}
JOBS = {"job": ["a", "b"], "t0": 0, "duration": 5, "cpu": 1}


def warning_of(read):
    with pytest.warns(InputWarning) as caught:
        read()
    (message,) = (str(item.message) for item in caught if "skipped 1 column" in str(item.message))
    return message


def advised_columns(message):
    return ast.literal_eval(re.search(r"columns=(\{.*?\})", message)[1])


@pytest.mark.parametrize("heading", ["workflow_id", "Workflow Name", "dag_id"])
def test_advised_call_reads_the_workflows_of_pods(heading):
    table = {**PODS, heading: ["x", "y"]}
    columns = advised_columns(warning_of(lambda: Workload.from_frame(table)))
    assert columns == {"workflow": heading}
    assert Workload.from_frame(table, columns=columns).to_frame()[f"label:{WORKFLOW}"].tolist() == ["x", "y"]


@pytest.mark.parametrize("heading", ["workflow_id"])
def test_advised_call_reads_the_workflows_of_a_trace_and_keeps_the_mapping(heading):
    table = pd.DataFrame({**JOBS, heading: ["x", "y"]})
    columns = advised_columns(warning_of(lambda: load_trace(table, columns={"submit": "t0"})))
    assert columns == {"submit": "t0", "workflow": heading}
    assert load_trace(table, columns=columns).jobs[WORKFLOW].tolist() == ["x", "y"]


@pytest.mark.parametrize("heading", ["cpu_overcommit", "Memory overcommit ratio", "cpu_allocation_ratio"])
def test_skipped_ratio_names_with_overcommit(heading, tmp_path):
    sizes = {"cpu": 4, "memory": "16Gi", heading: 2}
    assert "with_overcommit" in warning_of(lambda: Cluster.from_frame({"node": ["a"], **sizes}))
    pd.DataFrame({"instance_type": ["a"], "price_per_hour": 1, **sizes}).to_csv(tmp_path / "types.csv", index=False)
    assert "with_overcommit" in warning_of(lambda: InstanceCatalogue.load(tmp_path / "types.csv"))


def test_other_skipped_headings_name_no_feature():
    assert "columns=" not in warning_of(lambda: Workload.from_frame({**PODS, "workflow_status": "done"}))
    assert "with_overcommit" not in warning_of(lambda: Workload.from_frame({**PODS, "cpu_overcommit": 2}))
    assert "columns=" not in warning_of(
        lambda: Cluster.from_frame({"node": ["a"], "cpu": 1, "memory": "1Gi", "dag": 1})
    )
