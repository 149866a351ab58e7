"""Manifests that cut the pods of an autoscaled workload."""

import pytest

from k8slab.datasets.kubernetes.pruning import redact
from tests.support.kubernetes.applications import autoscaler, cluster_of, found, scaled_object, stored
from tests.support.kubernetes.cluster_objects import manifest, running

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]


def web(**spec):
    return manifest("Deployment", "web", **spec)


def ask(last_applied, existing, change, prune=dict):
    controller, *pods = running("Deployment", "web", ["a"] * 4)
    return cluster_of(prune(stored(controller, last_applied)), *pods, *map(stored, existing)).apply(change)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("last_applied", "existing", "change", "stopped"),
    [
        (None, [], [web(), autoscaler()], 3),
        (web(replicas=4), [], [web(), autoscaler()], 3),
        (web(replicas=4), [], [web(), scaled_object()], 3),
        (web(replicas=2), [autoscaler()], [web()], 3),
        (web(replicas=2), [autoscaler()], [web(replicas=2)], 2),
        (web(), [], [web(), autoscaler()], 0),  # after kubectl apply edit-last-applied
        (None, [autoscaler()], [web(), autoscaler()], 0),
        (web(replicas=4), [], [web(replicas=4), autoscaler()], 0),
        (web(replicas=4), [], [web(replicas=2), autoscaler()], 0),
        (web(replicas=4), [], [autoscaler()], 0),
        (web(replicas=4), [], [web()], 0),
        (web(replicas=4), [autoscaler()], [web(replicas=2), autoscaler(maximum=2)], 0),
    ],
)
def test_apply_cuts_the_pods_of_an_autoscaled_workload(last_applied, existing, change, stopped):
    answer = ask(last_applied, existing, change)
    assert sum(item.pods for item in answer.untested_findings if item.finding == "replica drop") == stopped
    assert answer.verdict == ("unsafe" if stopped else "safe")


def test_lowest_number_of_ready_pods_is_one_although_the_autoscaler_has_a_higher_minimum():
    answer = ask(web(replicas=4), [], [web(), autoscaler(minimum=3)], redact)
    assert "from 4 to 1" in found(answer, "replica drop")["default/web"]
    assert answer.workloads[["ready_before", "min_ready", "ready_after"]].to_numpy().tolist() == [[4, 1, 3]]
