"""Limits apply to each container of a pod from a dump."""

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputWarning
from k8slab.simulation import Load, Usage
from tests.support.simulation.measured_usage import container, deployment, node, running_pod
from tests.support.simulation.overcommit import by_container

pytestmark = pytest.mark.filterwarnings("ignore:.*(its samples end after|is assumed, not measured)")
ONE = {"cpu": "1", "memory": "1Gi"}
MAIN, LOGS = container("main", ONE, ONE), container("logs", {"cpu": "10m", "memory": "32Mi"})


def simulated(containers, usage, until=5, **options):
    objects = [node(), *deployment("cart", containers=containers)]
    return k8slab.Simulation.from_kubernetes(objects, usage=usage, **options).run(until)


def kill_details(run):
    return run.frames.healing.query("reason == 'OOMKilled'")["detail"].tolist()


@pytest.mark.parametrize("logs_limits", [{}, {"memory": "8Gi"}])
def test_container_above_its_limit_is_killed_whatever_the_other_limits(logs_limits):
    logs = container("logs", {"memory": "32Mi"}, logs_limits)
    run = simulated([MAIN, logs], by_container({"main": (0, "3Gi"), "logs": (0, "20Mi")}, "shop/cart"))
    assert kill_details(run) == ["container main", "container main, CrashLoopBackOff, 10 s"]


def test_container_at_its_limit_survives_beside_a_larger_one():
    assert not kill_details(
        simulated([MAIN, LOGS], by_container({"main": (0, "1Gi"), "logs": (0, "3Gi")}, "shop/cart"))
    )


def test_container_is_killed_when_its_share_grows_and_the_sum_does_not():
    columns = {"container": ["main", "logs"] * 2, "time": [0, 0, 30, 30], "memory": ["1Gi", "2Gi", "2Gi", "1Gi"]}
    run = simulated([MAIN, LOGS], pd.DataFrame({"workload": "shop/cart", **columns}), 31)
    assert run.frames.healing["time_ns"].iloc[0] == 30e9


@pytest.mark.parametrize("is_sidecar", [False, True])
def test_limits_apply_to_a_pod_without_a_workload(is_sidecar):
    pod = running_pod("lone", containers=[LOGS] if is_sidecar else [LOGS, MAIN])
    pod["spec"]["initContainers"] = [MAIN | {"restartPolicy": "Always"}] * is_sidecar
    usage = pd.DataFrame({"pod": "shop/lone", "container": ["main", "logs"], "memory": ["1025Mi", "1Mi"]})
    assert kill_details(k8slab.Simulation.from_kubernetes([node(), pod], usage=usage).run(5))[0] == "container main"


@pytest.mark.long
@pytest.mark.parametrize(("loads", "used", "throttled"), [({}, 2000, 50), ({"shop/cart": Load(cpu=8)}, 3000, 62.5)])
@pytest.mark.filterwarnings("ignore:.*the CPU usage of workloads with a load is not used")
def test_container_is_throttled_at_its_own_cpu_limit(loads, used, throttled):
    """With a load, the samples give the proportions."""
    run = simulated([MAIN, LOGS], by_container({"main": (3, "1Gi"), "logs": (1, "1Gi")}, "shop/cart"), loads=loads)
    assert run.pod_usage(5)["cpu_used_milli"].tolist() == [used]
    assert run.metrics["cpu_throttled_percent"][0] == throttled
    assert run.world.delivered.usage(run.world.workloads.pods(0), 5 * 10**9)[0, 0] == used


@pytest.mark.parametrize(
    "usage",
    [
        pd.DataFrame({"workload": ["shop/cart"], "memory": "3Gi"}),
        pd.DataFrame({"workload": ["shop/cart"], "container": "app", "memory": "3Gi"}),
        Usage(memory=1.5),
    ],
)
def test_limit_that_may_be_exceeded_unnoticed_gives_a_warning(usage):
    with pytest.warns(InputWarning, match="1 memory limit could not be checked.*: 1 GiB of main in shop/cart"):
        assert not kill_details(simulated([MAIN, LOGS], usage))


def test_limit_above_the_usage_of_the_whole_pod_gives_no_warning():
    run = simulated([MAIN, LOGS], pd.DataFrame({"workload": ["shop/cart"], "cpu": 1, "memory": "1Gi"}))
    assert "unchecked-limit" not in [notice.code for notice in run.notices]
