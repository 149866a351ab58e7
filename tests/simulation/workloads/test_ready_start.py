"""With `start_ready`, a simulation begins with its initial replicas ready."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError
from k8slab.experiments.runtime.scenario import parse_scenario

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4, startup="2m", load=sim.Load(cpu=1))


def simulate(workload=WEB, **settings):
    return k8slab.Simulation(NODES, workload, start_ready=True, **settings).run("10m", progress=False)


def serving(run):
    return run.frames.availability[["time_s", "serving"]].to_numpy().tolist()


@pytest.mark.mostly_long
@pytest.mark.parametrize("settings", [{}, {"store": sim.Store()}, {"queue": "fcfs"}], ids=["plain", "store", "queue"])
def test_service_with_enough_replicas_is_never_overloaded_or_unavailable(settings):
    run = simulate(**settings)
    assert serving(run) == [[0, 4]]
    assert (run.metrics["overload_percent"][0], run.metrics["unavailable_mean"][0]) == (0, 0)


@pytest.mark.parametrize(
    "workload",
    [sim.StatefulSet("db", {"cpu": 1}, replicas=2, startup="1m"), sim.DaemonSet("agent", {"cpu": 1}, startup="1m")],
    ids=["ordered", "daemons"],
)
def test_other_kinds_of_replicas_are_ready_at_once(workload):
    assert serving(simulate(workload)) == [[0, 2]]


def test_pod_of_a_job_takes_its_startup_time():
    assert serving(simulate(sim.Job("batch", {"cpu": 1}, startup="1m", durations="1h"))) == [[60, 1]]


def test_replacements_take_their_startup_time():
    run = simulate(health=sim.Health(drains=[sim.Drain(node="a", at="1m")]))
    assert serving(run) == [[0, 4], [60, 2], [180, 4]]


def test_restarted_pods_take_their_startup_time():
    run = simulate(faults=[sim.ListedFailures(events=[{"at": "1m", "duration": "10s", "node": "a"}])])
    assert serving(run) == [[0, 4], [60, 2], [70, 2], [190, 4]]


def test_replica_that_waits_for_room_takes_its_startup_time():
    batch = sim.Job("batch", {"cpu": 4}, durations="3m", priority=10)
    run = simulate([sim.Deployment("web", {"cpu": 1}, replicas=5, startup="2m"), batch])
    assert run.frames.availability.query("workload == 'web'")["time_s"].tolist() == [0, 300]


def test_replicas_that_an_autoscaler_adds_take_their_startup_time():
    assert serving(simulate(autoscalers=[sim.HorizontalAutoscaler("web", 6, 6, target=50)])) == [[0, 4], [127, 6]]


def test_scenario_has_the_key():
    text = 'start_ready = true\n[cluster]\nnodes = 2\n[[deployment]]\nname = "web"\nrequests = { cpu = 1 }\n'
    assert parse_scenario(text).simulation.start_ready


def test_text_is_no_truth_value():
    with pytest.raises(InputError, match="start_ready is 'no'"):
        k8slab.Simulation(NODES, WEB, start_ready="no")
