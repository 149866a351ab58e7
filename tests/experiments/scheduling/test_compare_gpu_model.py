"""The GPU model in comparisons, manifests, reports and the command line."""

import hashlib
from dataclasses import replace

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.analysis.frames.added_metrics import ADDED_METRICS
from k8slab.cli import app
from k8slab.experiments.scheduling.placement_metrics import CONSOLIDATION_METRICS
from k8slab.policies.plugins import GpuDevices

# Two GPUs hold 1,800 milli-GPUs as a pool, but only one share of 600 each.
CLUSTER = k8slab.Cluster.from_frame({"node": ["a"], "cpu": [8], "memory": ["8Gi"], "gpu": [2]})


def pods(gpu_milli=600):
    return k8slab.Workload.from_frame(
        {"pod": list("abc"), "cpu": [1] * 3, "memory": ["1Gi"] * 3, "gpu_milli": [gpu_milli] * 3}
    )


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize(
    ("gpu_milli", "model", "placed", "has_fgd"),
    [(600, "devices", 2, True), (600, "pooled", 3, False), (1000, "devices", 2, False)],
)
def test_gpu_model_applies_to_all_default_policies(gpu_milli, model, placed, has_fgd):
    result = k8slab.compare(CLUSTER, pods(gpu_milli), seeds=[0], gpu_model=model, progress=False)
    assert set(result.frame["placed"]) == {placed}
    assert ("fgd" in result.ranked()) == ("least-stranded" in result.ranked()) == has_fgd
    assert result.placement("first-fit", 0).placed == placed
    assert k8slab.rerun(result.manifest(), CLUSTER, pods(gpu_milli)).content_hash() == result.content_hash()


def test_manifest_without_a_gpu_model_reruns_pooled():
    manifest = k8slab.compare(CLUSTER, pods(), "first-fit", [0], gpu_model="pooled").manifest()
    del manifest["gpu_model"], manifest["node_order"]
    assert k8slab.rerun(manifest, CLUSTER, pods()).frame["placed"].tolist() == [3]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize(("flags", "model", "placed"), [([], "devices", 2), (["--gpu-model", "pooled"], "pooled", 3)])
def test_commands_use_the_gpu_model_and_the_report_names_it(flags, model, placed, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    CLUSTER.save("nodes.csv")
    pods().save("pods.csv")
    options = ["--cluster", "nodes.csv", "--workload", "pods.csv", "-p", "first-fit", *flags]
    assert f"placed {placed} of 3" in CliRunner().invoke(app, ["schedule", *options]).stderr
    printed = " ".join(CliRunner().invoke(app, ["compare", *options, "-s", "1"]).stdout.split())
    assert ("places all pods" if placed == 3 else f"places {placed} of 3") in printed
    assert f"GPU model: {model}." in (tmp_path / "report" / "report.html").read_text(encoding="utf-8")


@pytest.mark.long
@pytest.mark.filterwarnings("error")
def test_manifest_of_an_uncompiled_device_filter_reruns_without_a_warning():
    cluster, workload = k8slab.datasets.openb()
    result = k8slab.compare(cluster, workload, k8slab.policy("first-fit").with_filter(GpuDevices()), [0])
    stored = replace(result, frame=result.frame.assign(path="stepwise"))
    assert stored.content_hash() == result.content_hash()
    # The first version of the hash covered the path.
    runs = stored.frame.drop(columns=[*CONSOLIDATION_METRICS, *ADDED_METRICS], errors="ignore")
    text = "".join(table.to_csv(index=False, lineterminator="\n") for table in (runs, stored.curves))
    manifest = stored.manifest() | {"result": {"sha256": hashlib.sha256(text.encode()).hexdigest(), "runs": 1}}
    assert k8slab.rerun(manifest, cluster, workload).content_hash() == result.content_hash()
