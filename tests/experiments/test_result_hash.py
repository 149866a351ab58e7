"""The hash in a manifest has a version, and ignores the order of columns."""

import json
from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab.experiments.result_hash import has_recorded_hash, result_entry, result_hash
from tests.compat.pickled_results import SERIAL, comparison, nodes, pods

RUNS = pd.DataFrame({"policy": ["a", "b"], "placed": [1, 2], "nodes_used": [3, 4], "path": "indexed"})


def test_hash_ignores_the_order_of_columns_and_the_path():
    assert result_hash(RUNS[RUNS.columns[::-1]].assign(path="stepwise")) == result_hash(RUNS)


@pytest.mark.parametrize(
    "changed",
    [RUNS.assign(placed=[1, 3]), RUNS.rename(columns={"placed": "nodes_used", "nodes_used": "placed"}), RUNS[::-1]],
    ids=["value", "headings", "rows"],
)
def test_hash_notices_a_change(changed):
    assert has_recorded_hash(result_entry(RUNS), RUNS)
    assert not has_recorded_hash(result_entry(RUNS), changed)


@pytest.mark.filterwarnings("error")
def test_manifest_with_another_order_of_columns_reruns():
    result = comparison()
    manifest = replace(result, curves=result.curves.iloc[:, ::-1]).manifest()
    assert manifest["result"] == {"sha256": result.content_hash(), "hash_version": 2, "runs": 4}
    k8slab.rerun(json.loads(json.dumps(manifest)), nodes(), pods(), **SERIAL)


def test_manifest_without_a_version_is_checked_by_the_first_rule():
    manifest = comparison().manifest()
    del manifest["result"]["hash_version"]
    with pytest.warns(RuntimeWarning, match="does not match the manifest"):
        k8slab.rerun(manifest, nodes(), pods(), **SERIAL)
