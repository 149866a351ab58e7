"""An HPA cannot compute the utilization of a pod in which a container has no request."""

import warnings

import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.simulation.measured_usage import autoscaler, container, deployment, node

MAIN, PROXY = container("main", {"cpu": "1"}), {"name": "proxy", "image": "proxy:1"}
UTILIZATION = {"type": "Utilization", "averageUtilization": 50}
CPU = {"type": "Resource", "resource": {"name": "cpu", "target": UTILIZATION}}
AVERAGE = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "AverageValue", "averageValue": "500m"}}}


def of_container(name):
    return {"type": "ContainerResource", "containerResource": {"name": "cpu", "container": name, "target": UTILIZATION}}


def scaled(metrics, cores=2, injected=False, autoscalers=(), **fields):
    """Return the replicas after a minute under a load, from 3 at the start, and whether a warning names the request."""
    objects = deployment("web", ["ash"] * 3, [MAIN])
    for item in objects[2:] if injected else objects:
        item["spec"].get("template", item)["spec"].update(fields)
    if metrics:
        objects.append(autoscaler("web", least=1, current=None))
        objects[-1]["spec"]["metrics"] = metrics
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        loads = {"shop/web": sim.Load(cores)}
        run = k8slab.Simulation.from_kubernetes([node(), *objects], loads=loads, autoscalers=autoscalers).run(60)
    workloads = run.world.workloads
    return workloads.replicas(workloads.owner("shop/web")), any("no request" in str(item.message) for item in caught)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    "fields",
    [
        {"containers": [MAIN, PROXY]},
        {"containers": [MAIN, PROXY], "injected": True},
        {"containers": [MAIN, container("proxy", {"memory": "64Mi"})]},
        {"initContainers": [PROXY | {"restartPolicy": "Always"}]},
    ],
)
def test_container_without_a_request_stops_the_autoscaler(fields):
    assert scaled([CPU], **fields) == (3, True)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    "fields",
    [
        {"initContainers": [PROXY]},
        {"containers": [MAIN, container("proxy", {"cpu": "0"})]},
        {"containers": [MAIN, PROXY | {"resources": {"limits": {"cpu": "1m"}}}]},
        {"containers": [MAIN, PROXY], "resources": {"requests": {"cpu": "1"}}},
    ],
)
def test_other_containers_do_not(fields):
    assert scaled([CPU], **fields) == (4, False)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("metrics", "expected"),
    [
        ([of_container("main")], (4, False)),
        ([of_container("proxy")], (3, True)),
        ([AVERAGE], (4, False)),
        ([CPU, AVERAGE], (4, True)),
    ],
)
def test_metric_that_needs_no_such_request_still_scales(metrics, expected):
    assert scaled(metrics, containers=[MAIN, PROXY]) == expected


def test_rule_applies_to_an_autoscaler_from_python():
    own = sim.HorizontalAutoscaler("shop/web", target=50)
    assert scaled([], autoscalers=[own], containers=[MAIN, PROXY])[0] == 3


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(("containers", "is_named"), [([MAIN, PROXY], True), ([MAIN], False)])
def test_text_of_a_run_names_an_autoscaler_that_never_read_its_metric(containers, is_named):
    objects = [node(), *deployment("web", ["ash"] * 3, containers), autoscaler("web", least=1, current=None)]
    run = k8slab.Simulation.from_kubernetes(objects, loads={"shop/web": sim.Load(2)}).run(60)
    assert run.text.startswith("The HPA shop/web could not read a metric at any time") == is_named
