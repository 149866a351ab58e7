"""Manifests that earlier releases wrote for inputs of which later releases read more."""

import runpy
import warnings
from pathlib import Path

import pytest

import k8slab
from k8slab.errors import InputError, InputWarning

FOLDER = Path(__file__).parent / "manifests"


def inputs(name):
    with warnings.catch_warnings(action="ignore"):
        nodes = k8slab.Cluster.load(FOLDER / "nodes.csv")
        if name == "claims":
            return tuple(kind.from_kubernetes(FOLDER / "claims.yaml") for kind in (k8slab.Cluster, k8slab.Workload))
        if name == "gpus":
            cluster, pods = k8slab.datasets.openb()
            return cluster, pods.take(range(600))
        return nodes, k8slab.datasets.swf(FOLDER / "log.swf") if name == "log" else k8slab.Workload.load(
            FOLDER / "jobs.csv"
        )


@pytest.mark.mostly_long
@pytest.mark.parametrize(("name", "pods"), [("claims", 1), ("jobs", 2), ("log", 3)])
def test_rerun_repeats_the_recorded_result_without_what_the_release_skipped(name, pods):
    with pytest.warns(InputWarning, match="repeated without them"):  # another result would give a RuntimeWarning
        again = k8slab.rerun(FOLDER / f"{name}.json", *inputs(name), progress=False)
    assert again.frame["pods"].tolist() == [pods]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "nodes", "columns", "skipped"),
    [
        ("limits", "nodes", None, "limits"),
        # One of its limits is below the request, so the column must be skipped.
        ("accelerators", "accelerator_nodes", {"cpu_limit": ""}, "accelerator counts"),
    ],
)
def test_rerun_leaves_out_the_columns_that_release_0_3_skipped(name, nodes, columns, skipped):
    with warnings.catch_warnings(action="ignore"):
        cluster = k8slab.Cluster.load(FOLDER / f"{nodes}.csv")
        workload = k8slab.Workload.load(FOLDER / f"{name}.csv", columns=columns)
    with pytest.warns(InputWarning, match=f"made without the {skipped} that the input contains"):
        again = k8slab.rerun(FOLDER / f"{name}.json", cluster, workload, workers=1, progress=False)
    assert again.frame["placed"].tolist() == [3]


@pytest.mark.long
def test_rerun_rejects_another_workload():
    with pytest.raises(InputError, match="the workload does not match the manifest"):
        k8slab.rerun(FOLDER / "jobs.json", *inputs("log"), progress=False)


@pytest.mark.long
def test_rerun_accepts_a_result_from_a_faster_path():
    again = k8slab.rerun(FOLDER / "gpus.json", *inputs("gpus"), progress=False)
    assert again.frame["path"].tolist() == ["scan"]


@pytest.mark.long
@pytest.mark.compiled
def test_rerun_of_a_modest_comparison_takes_the_paths_that_its_hash_covers():
    cluster, workload = k8slab.Cluster.synthetic(30), k8slab.Workload.synthetic(600)
    again = k8slab.rerun(FOLDER / "modest.json", cluster, workload, progress=False)
    assert set(again.frame["path"]) == {"scan"}
    assert set(k8slab.rerun(again.manifest(), cluster, workload, progress=False).frame["path"]) == {"auto"}


@pytest.mark.long
def test_rerun_accepts_the_names_and_hashes_that_release_0_17_gave_to_objects():
    cell = runpy.run_path(str(FOLDER / "methods.txt"), run_name="__main__")
    manifest, tables = FOLDER / "methods.json", (cell["CLUSTER"], cell["PODS"])
    again = k8slab.rerun(manifest, *tables, policies=cell["POLICIES"], workers=1, progress=False)
    assert again.frame.set_index("policy")["nodes_used"].to_dict() == {"first-fit+score": 1, "first-fit+Roomy": 3}
    cell["Roomy"].__call__ = lambda self, free_cpu_milli, score: None
    with pytest.raises(InputError, match="has changed"):
        k8slab.rerun(manifest, *tables, policies=cell["POLICIES"], workers=1, progress=False)
