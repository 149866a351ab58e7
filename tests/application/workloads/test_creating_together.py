"""Deployments that create their pods together get the same pods as in turn."""

import numpy as np

from k8slab.application.workloads.controller import WorkloadController
from k8slab.application.workloads.imported import ImportedSpec
from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.domain.cluster.pod_spec import PodSpec
from tests.support.scheduling.small_states import state_of

REQUEST = np.array([100, 2**20, 1])
SPECS = (
    WorkloadSpec("web", "Deployment", REQUEST, 2, labels={"app": "web"}, priority=5, startup_ns=7),
    WorkloadSpec("api", "Deployment", 2 * REQUEST, 3, namespace="shop", spec=PodSpec(node_selector=(("a", "b"),))),
    WorkloadSpec("db", "StatefulSet", REQUEST, 2, parallel=True),
    ImportedSpec("invalid", "Deployment", REQUEST, 2, rejection="no image"),
    ImportedSpec("queued", "Deployment", REQUEST, 2, node_selectors=((("pool", "x"),),)),
    ImportedSpec("cache", "Deployment", REQUEST, 2, labels={"tier": "cache"}),
)


def describe(state, row):
    pods = state.pod_columns(np.array([row]))
    labels = {key: column[0] for key, column in pods.labels.items()}
    numbers = [column[row].tolist() for column in (state.pod_request, state.pod_priority, state.pod_owner)]
    return [state.pod_name(row), pods.namespaces[0], pods.spec(0), labels, numbers, state.pod_alive[row]]


def replace_and_scale_down(*, together):
    state = state_of(["x"])
    created = []
    workloads = WorkloadController(
        state, None, SPECS, on_create=lambda rows, owner: created.extend((row, owner) for row in rows.tolist())
    )
    workloads.creates_together = together
    workloads.run_once(0)
    state.remove_pods(np.array([0, 10]))
    workloads.scale(1, 1)
    workloads.run_once(1)
    return state, created


def test_deployments_create_the_same_pods_together_as_in_turn():
    state, created = replace_and_scale_down(together=True)
    expected, expected_created = replace_and_scale_down(together=False)
    assert created == expected_created
    assert state.pod_count == 13
    assert [describe(state, row) for row in range(13)] == [describe(expected, row) for row in range(13)]
    np.testing.assert_equal(state.journal.columns(), expected.journal.columns())
    assert state.version == expected.version - 1  # The first pods of web and api are one entry.
