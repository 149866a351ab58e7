"""The cluster that a plan starts from: which pods may move, and what its nodes hold and cost."""

import math
from collections import defaultdict
from dataclasses import replace

import numpy as np
import pytest

from k8slab.domain.cluster.job_columns import TOPOLOGY_KEY
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.settled import Settled
from k8slab.operations.removal.drain_blockers import BlockCause
from k8slab.operations.what_if.findings.kinds import OTHER_ARCHITECTURE, OTHER_OS, VIRTUAL_NODE
from tests.support.kubernetes.cluster_objects import budget, live_pod, node, pod_spec, running
from tests.support.kubernetes.packed import HOST, TYPE, TYPES, catalogue_of
from tests.support.kubernetes.settled_clusters import (
    SPOT,
    bare_pod,
    names_of,
    replicas,
    rows_of,
    running_job,
    settled,
    virtual_node,
)
from tests.support.scheduling.packings import ints, mask

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
CONTROL_PLANE = {"node-role.kubernetes.io/control-plane": ""}
CATALOGUE = catalogue_of({"types": TYPES})


def budget_with_status(app, name, allowed):
    return budget(app, maxUnavailable=1) | {"metadata": {"name": name}, "status": {"disruptionsAllowed": allowed}}


@pytest.fixture(scope="module")
def blocked():
    """Each node is named for the pods on it."""
    gang = replicas("gang", ["gang"])
    gang[1]["metadata"]["annotations"] = {TOPOLOGY_KEY: HOST}
    names = ["pinned", "free", "shell", "cache", "twice", "claim", "gang", "once", "spent", "strict"]
    return settled(
        *map(node, names),
        *replicas("pinned", ["pinned"], nodeName="pinned"),
        *replicas("free", ["free"]),
        budget("free", maxUnavailable=1),
        *running_job("train", ["free"] * 3, retries=1),
        bare_pod("shell", "shell"),
        *replicas("cache", ["cache"], volumes=[{"name": "data", "emptyDir": {}}]),
        *replicas("twice", ["twice"]),
        budget_with_status("twice", "first", 0),
        budget_with_status("twice", "second", 1),
        *replicas("claim", ["claim"], volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]),
        *gang,
        *running_job("once", ["once"], retries=0),
        *replicas("spent", ["spent"]),
        budget_with_status("spent", "spent", 0),
        *replicas("strict", ["strict"]),
        budget("strict", maxUnavailable=0),
    )


@pytest.fixture(scope="module")
def cluster():
    """Node a is on-demand, b is a spot node, c is in the control plane, and v is virtual."""
    return settled(
        node("a", "x", labels={TYPE: "medium"}),
        node("b", "y", "2", labels={TYPE: "small", **SPOT}),
        node("c", "x", labels={TYPE: "rare", **CONTROL_PLANE}),
        virtual_node("v"),
        *replicas("web", "ab"),
        *running("DaemonSet", "agent", "a", pod_spec("100m", nodeSelector={HOST: "a"})),
        live_pod("big", None, pod_spec("9")),
    )


def causes_by_node(cluster):
    causes = defaultdict(list)
    for item in cluster.blockers:
        causes[cluster.nodes.names[item.node]].append(item.cause)
    return causes


def test_each_node_has_the_blockers_of_its_pods(blocked):
    assert causes_by_node(blocked) == {
        "pinned": [BlockCause.PINNED_TEMPLATE],
        "shell": [BlockCause.NO_BUILT_IN_CONTROLLER, BlockCause.NO_CONTROLLER],
        "cache": [BlockCause.LOCAL_STORAGE],
        "twice": [BlockCause.SEVERAL_BUDGETS],
        "claim": [BlockCause.MISSING_OBJECT],
        "gang": [BlockCause.GANG_TOPOLOGY],
        "once": [BlockCause.JOB_FAILS],
        "spent": [BlockCause.BUDGET_EXHAUSTED],
        "strict": [BlockCause.BUDGET_EXHAUSTED],
    }
    subjects = {blocked.nodes.names[item.node]: item.subject for item in blocked.blockers if item.subject}
    assert subjects.keys() == {"claim", "spent", "strict"}
    assert "PersistentVolumeClaim" in subjects["claim"]


def test_local_data_may_move_on_request(blocked):
    assert "cache" not in causes_by_node(Settled(blocked.baseline, move_local_data=True))


def test_job_survives_as_many_evictions_as_its_backoff_limit(blocked):
    rows = rows_of(blocked, "train-0", "free-0", "shell", "train-2", "once-0", "train-1")
    assert blocked.tolerated_evictions(rows).tolist() == [1, math.inf, math.inf, 1, 0, 1]
    assert blocked.beyond_retries(rows) == [3, 4, 5]


@pytest.mark.parametrize(
    ("app", "code"), [("claim", "missing-objects"), ("gang", "gang-topology"), ("pinned", "pinned-template")]
)
def test_move_that_cannot_be_evaluated_has_a_notice(app, code, blocked):
    notices = {item.code: item for item in blocked.unevaluated(rows_of(blocked, "free-0", f"{app}-0"))}
    assert notices[code].count == 1
    assert f"default/{app} " in notices[code].message


def test_plain_move_is_unevaluated_only_in_a_cluster_that_never_comes_to_rest(cluster):
    rows = rows_of(cluster, "web-0")
    restless = cluster.at(replace(cluster.baseline.steady_state(), settled=False))
    assert cluster.unevaluated(rows) == []
    assert [item.code for item in restless.unevaluated(rows)] == ["not-settled"]


def test_pods_of_daemon_sets_need_no_other_node(cluster):
    assert names_of(cluster, cluster.relocating) == ["web-0", "web-1"]
    assert names_of(cluster, cluster.pending) == ["big"]
    assert [cluster.subject(row) for row in rows_of(cluster, "web-0", "big")] == ["default/web", "default/big"]


def test_workers_are_the_machines_outside_the_control_plane(cluster):
    assert cluster.control_plane.tolist() == [False, False, True, False]
    assert cluster.machines.tolist() == [True, True, True, False]
    assert cluster.workers.tolist() == [True, True, False, False]
    assert cluster.label(TYPE) == ["medium", "small", "rare", ""]
    assert cluster.label("absent") == [""] * 4


def test_control_plane_counts_as_workers_if_there_are_no_others():
    assert settled(node("a", labels=CONTROL_PLANE), virtual_node("v")).workers.tolist() == [True, False]


def test_allowed_move_no_longer_fails_a_simulation(cluster):
    allowing = Settled(cluster.baseline, allow=frozenset({Allow.OTHER_OS}))
    assert {OTHER_OS, OTHER_ARCHITECTURE, VIRTUAL_NODE} <= set(cluster.fail_on)
    assert set(cluster.fail_on) - set(allowing.fail_on) == {OTHER_OS}


def test_only_the_scheduler_has_scores(cluster):
    assert cluster.scheduler.scores
    assert not cluster.policy.scores


def test_spot_node_without_a_spot_price_counts_as_on_demand_but_is_unpriced(cluster):
    assert cluster.prices(CATALOGUE) == pytest.approx([0.19, 0.1, np.nan, np.nan], nan_ok=True)
    assert cluster.unpriced(CATALOGUE, ints(0, 1, 2)) == ["b", "c"]
    assert cluster.unpriced(None, ints(0, 1, 2)) == []


def test_moved_pod_takes_its_requests_to_its_new_node(cluster):
    rows = rows_of(cluster, "web-1")
    cpu = cluster.nodes.schema.index("cpu")
    after = cluster.after_moves(rows, ints(0))
    assert cluster.without(rows).requested[cpu].tolist() == [1100, 0, 0, 0]
    assert after.requested[cpu].tolist() == [2100, 0, 0, 0]
    assert after.bound().node_rows.tolist() == [0, 0, 0]
    assert cluster.moves(rows, ["a"]).to_numpy().tolist() == [["default/web-1", "b", "a", "default/web"]]


def test_usage_lists_all_nodes_before_and_the_remaining_ones_after(cluster):
    usage = cluster.usage_after(rows_of(cluster, "web-1"), ints(0), mask("1000"))
    assert usage["when"].tolist() == ["before"] * 4 + ["after"]
    assert usage.index.tolist() == list(range(5))
    assert usage.iloc[1].tolist() == ["before", "b", "small", "y", 2000, 1000, 16 * 2**30, 2**30]
    assert usage.iloc[4].tolist() == ["after", "a", "medium", "x", 4000, 2100, 16 * 2**30, 3 * 2**30]
