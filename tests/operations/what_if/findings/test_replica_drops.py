"""Manifests that cut the pods of an autoscaled workload."""

from dataclasses import replace

import pytest

from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.operations.what_if.findings.replica_drops import find
from tests.support.kubernetes.applications import autoscaler, cluster_of, found, scaled_object, stored
from tests.support.kubernetes.cluster_objects import manifest, node, running
from tests.support.kubernetes.parsed import parsed
from tests.support.kubernetes.simulated_changes import simulated

pytestmark = [pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning"), pytest.mark.usefixtures("one_order")]


def web(**spec):
    return manifest("Deployment", "web", **spec)


def ask(last_applied, existing, change, prune=dict):
    controller, *pods = running("Deployment", "web", ["a"] * 4)
    return cluster_of(prune(stored(controller, last_applied)), *pods, *map(stored, existing)).apply(change)


@pytest.mark.long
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


@pytest.mark.long
def test_lowest_number_of_ready_pods_is_one_although_the_autoscaler_has_a_higher_minimum():
    answer = ask(web(replicas=4), [], [web(), autoscaler(minimum=3)], redact)
    assert "from 4 to 1" in found(answer, "replica drop")["default/web"]
    assert answer.workloads[["ready_before", "min_ready", "ready_after"]].to_numpy().tolist() == [[4, 1, 3]]


@pytest.mark.long
def test_harm_has_the_pods_that_stop_and_those_that_stay_and_the_cause():
    # By namespace: the last applied manifest, the existing autoscalers, and the change. Four pods run in each.
    cases = {
        "no-record": (None, [], [web(), autoscaler()]),
        "removed": (web(replicas=4), [], [web(), autoscaler()]),
        "null": (web(), [autoscaler()], [web(replicas=None)]),
        "set": (web(replicas=2), [autoscaler()], [web(replicas=2)]),
        "never-set": (web(), [], [web(), autoscaler()]),
        "scaled-before": (None, [autoscaler()], [web()]),
        "same": (None, [autoscaler()], [web(replicas=4)]),
        "turned-off": (None, [autoscaler()], [web(replicas=0)]),
        "chosen": (None, [], [web(replicas=2), autoscaler()]),
        "lower-maximum": (None, [autoscaler()], [web(replicas=2), autoscaler(maximum=2)]),
        "no-autoscaler": (web(replicas=4), [], [web()]),
    }
    existing = [node("a", cpu="64")]
    applied = []
    for name, (last_applied, scalers, change) in cases.items():
        placed = {"metadata": {"namespace": name}}
        controller, *pods = running("Deployment", "web", "aaaa", namespace=name)
        existing += [stored(controller, last_applied), *pods, *(merged(stored(item), placed) for item in scalers)]
        applied += [merged(item, placed) | {"spec": item["spec"]} for item in change]
    harms = find(simulated(existing, apply=applied))
    assert {harm.name: (harm.pods, harm.min_ready, harm.reason.text.partition(",")[0]) for harm in harms} == {
        "no-record/web": (3, 1, "the manifest has no replicas"),
        "removed/web": (3, 1, "the manifest no longer sets replicas"),
        "null/web": (3, 1, "the manifest no longer sets replicas"),
        "set/web": (2, 2, "the manifest sets replicas"),
    }


def test_autoscaler_that_only_a_dry_run_has_found_has_scaled_the_workload_before():
    change = simulated([node("a"), *running("Deployment", "web", "aa")], apply=[web(replicas=1), autoscaler(minimum=1)])
    assert list(find(change)) == []
    deployment, scaler = change.manifests
    (harm,) = find(replace(change, manifests=[deployment, replace(scaler, stored=parsed(autoscaler()))]))
    assert "from 2 to 1, and HorizontalPodAutoscaler default/web" in harm.reason.text
