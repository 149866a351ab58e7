"""The evictions of a simulated descheduler, in its first cycle and in later ones."""

import pytest

from k8slab.experiments.progress import progress_bar
from k8slab.operations.what_if.applying.descheduling import LaterCycles, first_evictions, run_later_cycles
from tests.support.kubernetes.cluster_objects import node, pod_spec, running
from tests.support.kubernetes.simulated_changes import simulated

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

STRATEGY = "LowNodeUtilization"
PROFILE = {
    "name": "main",
    "pluginConfig": [{"name": STRATEGY, "args": {"thresholds": {"cpu": 20}, "targetThresholds": {"cpu": 50}}}],
    "plugins": {"balance": {"enabled": [STRATEGY]}},
}
POLICY = {"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy", "profiles": [PROFILE]}


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("selector", "target", "later"),
    [({}, "b", LaterCycles()), ({"pool": "a"}, "a", LaterCycles(10, 9, ("default/web",), is_loop=True))],
)
def test_evictions_stop_unless_the_pod_returns_to_its_node(selector, target, later):
    # Node a is at 75 %, and one eviction brings it to the target of 50 %.
    nodes = [node(name, labels={"pool": name}) for name in "ab"]
    web = running("Deployment", "web", "aaa", pod_spec(nodeSelector=selector))
    steady = simulated([*nodes, *web], apply=POLICY).after.steady
    rows = first_evictions(steady.world).drop(columns="pod").to_numpy().tolist()
    assert rows == [["a", STRATEGY, "default/web", target, target == "a", False]]
    with progress_bar("", 10, show=False) as bar:
        assert run_later_cycles(steady, bar) == later
