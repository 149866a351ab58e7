"""A request changes only if ready pods were measured, over the period that was asked for."""

import pandas as pd
import pytest

import k8slab
from k8slab.infrastructure.prometheus.usage_replies import UsageReplies
from k8slab.operations.plans.sizing.resizing import resized
from tests.support.kubernetes.cluster_objects import node, running
from tests.support.simulation.measured_usage import series

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "samples", "asked", "ready", "reasons"),
    [
        ("StatefulSet", (10, 10), 50, "True", []),
        ("StatefulSet", (10, 10), 51, "True", ["short history"]),
        ("Deployment", (1, 1), 2017, "True", ["short history"]),
        ("Deployment", (0, 10), 10, "True", []),
        ("StatefulSet", (0, 10), 0, "True", ["too few samples of db-0"]),
        ("StatefulSet", (10, 1), 10, "True", ["too few samples of db-1"]),
        ("Deployment", (10, 10), 10, "False", ["db-5d9-0 is not ready"]),
    ],
)
def test_workload_that_was_not_measured_is_left_alone(kind, samples, asked, ready, reasons):
    controller, *pods = running(kind, "db", "aa", namespace="shop")
    pods[0]["status"]["conditions"][0]["status"] = ready
    pairs = zip(pods, samples, strict=True)
    cpu = [series([0.1] * count, pod=pod["metadata"]["name"], container="main") for pod, count in pairs if count]
    cluster = k8slab.ClusterWhatIf([node("a"), controller, *pods], progress=False)
    found = resized(cluster._baseline(), UsageReplies("a server", {"cpu": cpu}, asked))
    assert (found.left_alone["reason"].tolist(), found.frame.empty) == (reasons, bool(reasons))


@pytest.mark.long
@pytest.mark.parametrize("samples", [["100m"], ["100m", "200m"]])
def test_opening_says_if_the_usage_is_a_single_sample(samples):
    cluster = k8slab.ClusterWhatIf([node("a"), *running("Deployment", "web", "a")], progress=False)
    plan = cluster.consolidate(requests=pd.DataFrame({"workload": "web", "cpu": samples}), effort=0.01)
    assert ("single sample" in plan.text) == (len(samples) == 1)
