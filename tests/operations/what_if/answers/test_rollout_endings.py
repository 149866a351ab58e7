"""What a stuck rollout waits for, the strategies that are tried for it, and the sentences about rollouts."""

import numpy as np
import pytest

from k8slab.application.workloads.spec import Strategy, WorkloadSpec
from k8slab.operations.what_if.rollouts import (
    RolloutRow,
    _candidates,
    _may_use_a_new_node,
    _why_held,
    as_table,
    describe_rollouts,
    rollout_table,
    waits_for_pending_pod,
)
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, quota, running
from tests.support.kubernetes.steady_states import baseline_of, settled

RECREATE = ("the strategy Recreate, which stops all pods first", Strategy("Recreate"))


def spec(kind, **strategy):
    return WorkloadSpec("web", kind, np.zeros(1, dtype=np.int64), strategy=Strategy(**strategy))


def test_deployment_first_tries_one_more_unavailable_pod_then_no_surge_then_recreate():
    # 25% of 10 pods are 3 surge pods and 2 unavailable ones.
    assert _candidates(spec("Deployment"), 10) == [
        ("maxUnavailable: 3", Strategy(max_unavailable=3)),
        ("maxSurge: 0 and maxUnavailable: 2", Strategy(max_surge=0, max_unavailable=2)),
        RECREATE,
    ]


@pytest.mark.parametrize(
    ("workload", "expected"),
    [
        (spec("Deployment", max_surge=0, max_unavailable=2), [RECREATE[0]]),
        (spec("Deployment", type="Recreate"), []),
        (spec("DaemonSet", max_surge=1, max_unavailable=0), ["maxSurge: 0 and maxUnavailable: 1"]),
        (spec("DaemonSet"), []),
        (spec("StatefulSet"), []),
    ],
)
def test_only_strategies_that_free_more_room_are_tried(workload, expected):
    assert [candidate.text for candidate in _candidates(workload, 2)] == expected


@pytest.mark.parametrize(
    ("strategy", "words"),
    [({"paused": True}, "paused"), ({"type": "OnDelete"}, "OnDelete"), ({"partition": 2}, "tion 2")],
)
def test_held_rollout_names_its_setting(strategy, words):
    assert words in _why_held(spec("StatefulSet", **strategy))


@pytest.mark.long
def test_stuck_rollouts_name_what_they_wait_for():
    unready = running("StatefulSet", "unready", "aa", pod_spec("0"))
    unready[1]["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    unready[1]["status"]["containerStatuses"] = [{"name": "main", "restartCount": 9, "ready": False}]
    surge = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    full = quota({"pods": 1}) | {"metadata": {"name": "one", "namespace": "full"}}
    baseline = baseline_of(
        node("a"),
        full,
        *unready,
        *running("Deployment", "refused", "a", pod_spec("0"), "full"),
        *running("StatefulSet", "waiting", [None, "a"], pod_spec("2")),
        *running("DaemonSet", "agent", "a", pod_spec("1500m"), updateStrategy=surge),
    )
    after = settled(baseline, restart=["unready", "refused", "waiting", "agent"])
    table = rollout_table(baseline.steady_state(), after, None)
    reasons = dict(zip(table["workload"], table["reason"], strict=True))
    assert reasons["default/unready"].startswith("pod default/unready-0 is not ready, and the StatefulSet")
    assert reasons["default/waiting"].startswith("pod default/waiting-0 stays Pending,")
    assert reasons["default/agent"].startswith("a new pod stays Pending (0/1 nodes")
    assert reasons["full/refused"].startswith("new pods are refused")
    assert reasons["full/refused"].endswith("lets no pod be unavailable")
    assert table.set_index("workload")["pending_old"].to_dict() == dict.fromkeys(reasons, 0) | {"default/waiting": 1}

    lack_room = {name for name in reasons if waits_for_pending_pod(after, table[table["workload"] == name])}
    assert lack_room == {"default/waiting", "default/agent"}
    assert waits_for_pending_pod(after, table)
    assert not waits_for_pending_pod(after, as_table())
    # A daemon pod fits only on its own node.
    owner = after.world.workloads.owner
    assert [name for name in reasons if _may_use_a_new_node(after, owner(name))] == ["default/waiting"]
    assert not rollout_table(after, after, None)["is_new"].any()


@pytest.mark.long
def test_remedy_is_the_first_change_whose_run_finishes():
    baseline = baseline_of(node("a"), *running("Deployment", "web", "a", pod_spec("3")))
    stuck = settled(baseline, restart="web")
    finished = settled(baseline, apply=manifest("Deployment", "web", pod_spec("1"), replicas=1))

    def search(finishing_run):
        """Return the remedy, and the strategy types and added nodes of each run."""
        tried = []

        def rerun(strategies, more_nodes):
            tried.append(([strategy.type for strategy in strategies.values()], more_nodes))
            return finished if len(tried) == finishing_run else stuck

        return rollout_table(baseline.steady_state(), stuck, rerun)["remedy"].item(), tried

    rolling = (["RollingUpdate"], 0)
    assert search(1) == ("maxUnavailable: 1", [rolling])
    assert search(2) == ("maxSurge: 0 and maxUnavailable: 1", [rolling, rolling])
    assert search(4) == ("1 more node", [rolling, rolling, (["Recreate"], 0), ([], 1)])
    assert search(5)[0] == ""
    assert rollout_table(baseline.steady_state(), finished, None)["rollout"].tolist() == ["complete"]
    assert rollout_table(finished, finished, None).empty


@pytest.mark.parametrize(
    ("serving", "sentence"),
    [("", "None of its pods serves."), ("a", "1 pod still serves: a."), ("a, b, c, d", "serve: a, b, c and 1 more.")],
)
def test_stuck_rollout_names_up_to_three_serving_pods(serving, sentence):
    first, second, third = describe_rollouts(as_table([RolloutRow("web", "stuck", True, 1, 0, 1, serving, "no room")]))
    assert first == "The rollout of web is stuck: no room."
    assert second.endswith(sentence)
    assert third.startswith("No tested change")


def test_complete_rollouts_name_the_first_one_and_its_fewest_ready_pods():
    rows = [RolloutRow("web", "complete", True, 0, 0, 1), RolloutRow("api", "complete", True, 0, 0, 5)]
    (one,) = describe_rollouts(as_table(rows[:1]))
    assert (one.startswith("The rollout of web"), "1 ready replica " in one) == (True, True)
    (two,) = describe_rollouts(as_table(rows))
    assert (two.startswith("2 rollouts"), "web has as few as 1 " in two) == (True, True)
