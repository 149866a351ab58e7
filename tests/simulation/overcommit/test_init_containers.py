"""The limits of an init container end with it. Only a sidecar adds to the limits of the running pod."""

import pandas as pd
import pytest

import k8slab
from k8slab.simulation import Load
from tests.support.simulation.measured_usage import container, deployment, node, running_pod

pytestmark = pytest.mark.filterwarnings(
    "ignore:.*(its samples end after|is assumed, not measured|could not be checked)"
)
SMALL, LARGE = {"cpu": "500m", "memory": "512Mi"}, {"cpu": "2", "memory": "2Gi"}
MAIN, SETUP = container("main", SMALL, SMALL), container("setup", LARGE, LARGE)


def simulated(init, usage, *, bare=False, **options):
    objects = [running_pod("cart", containers=[MAIN])] if bare else deployment("cart", containers=[MAIN])
    for item in objects:
        item["spec"].get("template", item)["spec"]["initContainers"] = [init]
    frame = pd.DataFrame({"pod" if bare else "workload": ["shop/cart"], **usage})
    return k8slab.Simulation.from_kubernetes([node(), *objects], usage=frame, **options).run(5)


def kills(run):
    return run.metrics.get("oom_kills", [0])[0]


@pytest.mark.long
@pytest.mark.parametrize("bare", [False, True])
@pytest.mark.parametrize("init", [SETUP, container("setup", SMALL, LARGE), container("setup", LARGE)])
def test_container_is_killed_at_its_own_limit(init, bare):
    assert kills(simulated(init, {"memory": "513Mi"}, bare=bare)) > 0
    assert kills(simulated(init, {"memory": "512Mi"}, bare=bare)) == 0


@pytest.mark.long
@pytest.mark.parametrize("bare", [False, True])
def test_container_is_throttled_at_its_own_limit(bare):
    run = simulated(SETUP, {"cpu": "1"}, bare=bare)
    assert run.pod_usage(5)["cpu_used_milli"].tolist() == [500]
    assert run.metrics["cpu_throttled_percent"][0] == 50


@pytest.mark.long
def test_given_load_is_throttled():
    run = simulated(SETUP, {"memory": "100Mi"}, loads={"shop/cart": Load(cpu=1)})
    assert run.pod_usage(5)["cpu_used_milli"].tolist() == [500]


def test_sidecar_adds_its_limit():
    assert kills(simulated(SETUP | {"restartPolicy": "Always"}, {"memory": "1Gi"})) == 0


def test_usage_that_is_assumed_from_the_larger_request_kills_nothing():
    assert kills(simulated(SETUP, {"cpu": "100m"})) == 0
