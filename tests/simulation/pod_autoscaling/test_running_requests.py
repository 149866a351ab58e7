"""Usage is related to the requests of containers and sidecars, while the scheduler reserves the larger amount."""

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.infrastructure import SqlStorage, VirtualClock
from tests.support.simulation.measured_usage import autoscaler, container, deployment, node

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
SMALL = {"cpu": "500m", "memory": "512Mi"}
SETUP = container("setup", {"cpu": "1", "memory": "2Gi"})
INIT = {"initContainers": [SETUP]}
LOADS = {"shop/web": sim.Load(2)}
HPA = sim.HorizontalAutoscaler("shop/web", 1, 20, target=50)
MEASURED = pd.DataFrame({"workload": ["shop/web"], "container": "main", "cpu": "400m", "memory": "300Mi"})


def web(fields, limits=None):
    objects = deployment("web", ["ash"] * 2, [container("main", SMALL, limits)])
    for item in objects:
        item["spec"].get("template", item)["spec"].update(fields)
    return [node(cpu="64"), *objects]


def replicas(run):
    return run.world.workloads.replicas(run.world.workloads.owner("shop/web"))


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("fields", "expected", "reserved"),
    [
        (INIT, 8, 1000),
        ({"overhead": {"cpu": "250m"}, "runtimeClassName": "kata"}, 8, 750),
        ({"initContainers": [container("proxy", SMALL) | {"restartPolicy": "Always"}, SETUP]}, 4, 1500),
        (INIT | {"resources": {"requests": {"cpu": "2"}}}, 2, 2000),
        (INIT | {"resources": {"requests": {"memory": "2Gi"}}}, 4, 1000),
    ],
)
def test_hpa_divides_by_the_running_request(fields, expected, reserved):
    run = k8slab.Simulation.from_kubernetes(web(fields), loads=LOADS, autoscalers=[HPA]).run("2m")
    assert replicas(run) == expected
    assert set(run.frames.pods["cpu_milli"]) == {reserved}


@pytest.mark.long
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"loads": LOADS},
        {"loads": LOADS, "autoscalers": [sim.ThresholdAutoscaler("shop/web")]},
        {"autoscalers": [HPA]},
        {"autoscalers": [HPA], "usage": sim.Usage(cpu=2.5)},
        {"usage": pd.DataFrame({"workload": ["shop/web"], "cpu_fraction": 1.2, "memory_fraction": 0.5})},
        {"loads": LOADS, "updates": [sim.WorkloadUpdate("shop/web", at="1m", requests={"cpu": 1})]},
        {"loads": LOADS, "updates": [sim.WorkloadUpdate("shop/web", at="1m", labels={"version": "2"})]},
    ],
)
def test_init_container_changes_neither_scaling_nor_usage(options):
    hpa = [] if "autoscalers" in options else [autoscaler("web", current=120)]
    plain, with_init = (
        k8slab.Simulation.from_kubernetes([*web(fields, SMALL | {"cpu": "1"}), *hpa], **options).run("10m")
        for fields in ({}, INIT)
    )
    assert len(plain.frames.scaling)
    pd.testing.assert_frame_equal(with_init.frames.scaling, plain.frames.scaling)
    pd.testing.assert_frame_equal(*(run.pod_usage("1m").filter(like="_used") for run in (plain, with_init)))
    assert with_init.metrics.get("overload_percent") == plain.metrics.get("overload_percent")


@pytest.mark.long
@pytest.mark.parametrize("mode", ["in-place", "recreate"])
@pytest.mark.parametrize("usage", [None, MEASURED], ids=["pod", "containers"])
def test_hpa_follows_a_vertical_autoscaler(mode, usage):
    vpa = sim.VerticalAutoscaler("shop/web", update_mode=mode, min_allowed={"cpu": "800m"}, max_allowed={"cpu": "800m"})
    plain, with_init = (
        k8slab.Simulation.from_kubernetes(web(fields), loads=LOADS, usage=usage, autoscalers=[HPA, vpa]).run("15m")
        for fields in ({}, INIT)
    )
    assert replicas(with_init) == 5  # 2 cores / (800m * 50 %)
    assert with_init.metrics["overload_percent"] == plain.metrics["overload_percent"]


@pytest.mark.long
def test_controller_reads_the_running_request():
    class Watcher:
        period = "15s"

        def reconcile(self, view, actions):
            self.seen = view.workload("shop/web").cpu_request_milli

    run = k8slab.Simulation.from_kubernetes(web(INIT), controllers=[Watcher()]).run(20)
    assert [controller.seen for controller in run.controllers.values()] == [500]


@pytest.mark.long
def test_orchestrator_keeps_the_running_request_after_a_restart(tmp_path):
    url = f"sqlite:///{tmp_path}/lab.db"
    clock = VirtualClock()
    with k8slab.KubernetesOrchestrator(storage=SqlStorage(url), clock=clock) as service:
        service.apply(web(INIT)[:2])
        service.run("10s")
    with k8slab.KubernetesOrchestrator(storage=SqlStorage(url), clock=clock) as service:
        service.autoscale(sim.HorizontalAutoscaler("web", 1, 20, target=50))
        service.set_load("web", 2)
        service.run("3m")
        assert [pod.cpu_request for pod in service.pods.list_pods()] == [1] * 8


def test_malformed_label_is_an_input_error():
    app = sim.Deployment("web", {"cpu": 1}, labels={"k8slab.io/running-cpu": "half"})
    with pytest.raises(k8slab.InputError, match="'half'; expected"):
        k8slab.Simulation(k8slab.Cluster.synthetic(1), app).run(5)


@pytest.mark.long
def test_template_that_was_stored_without_the_labels_starts_no_rollout(monkeypatch):
    with k8slab.KubernetesOrchestrator(clock=VirtualClock()) as service:
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr("k8slab.orchestrator.manifests.running_labels", lambda *_: {})
            service.apply(web(INIT)[1])
        assert service.apply(web(INIT)[1]) == {"Deployment/web": "unchanged"}
        assert service.apply(web({})[1]) == {"Deployment/web": "configured"}
