"""By default, a simulation begins with its initial replicas ready."""

import pickle

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError
from k8slab.experiments.runtime.scenario import parse_scenario

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4, startup="2m", load=sim.Load(cpu=1))
NODE = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "a"},
    "status": {"allocatable": {"cpu": 8, "memory": "16Gi", "pods": 20}},
}
RUNNING_POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "old"},
    "spec": {"nodeName": "a", "containers": [{"name": "app"}]},
    "status": {"phase": "Running"},
}


WITH_QUEUE = {"workload": [WEB, k8slab.Workload.from_frame({"pod": ["a"], "cpu": 0, "memory": "4Mi"})], "queue": "fcfs"}


def simulate(workload=WEB, **settings):
    return k8slab.Simulation(NODES, workload, **settings).run("10m", progress=False)


def serving(run):
    return run.frames.availability[["time_s", "serving"]].to_numpy().tolist()


@pytest.mark.mostly_long
@pytest.mark.parametrize("settings", [{}, {"store": sim.Store()}, WITH_QUEUE], ids=["plain", "store", "queue"])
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


def test_cold_start_takes_the_startup_time():
    assert serving(simulate(start_ready=False)) == [[120, 4]]


@pytest.mark.parametrize("kind", [sim.Deployment, sim.StatefulSet])
def test_initial_replicas_are_ready_when_the_scheduler_has_bound_them(kind):
    run = simulate(kind("web", {"cpu": 1}, replicas=3, startup="2m"), schedulers=sim.Schedulers(1, "2s"))
    assert serving(run) == [[2, 1], [4, 2], [6, 3]]


def test_replica_for_which_a_slow_scheduler_finds_no_node_takes_its_startup_time():
    batch = sim.Job("batch", {"cpu": 4}, durations="3m", priority=10)
    web = sim.Deployment("web", {"cpu": 4}, replicas=2, startup="2m")
    run = simulate([web, batch], schedulers=sim.Schedulers(1, "1s"))
    assert run.frames.availability.query("workload == 'web'")["time_s"].tolist() == [2, 302]


def test_application_behind_a_liveness_probe_serves_from_its_late_binding():
    health = sim.Health(probes={"web": {"liveness": {"initial_delay_seconds": 200}}})
    assert serving(simulate(health=health, schedulers=sim.Schedulers(1, "1s")))[-1] == [4, 4]


@pytest.mark.parametrize("kind", [sim.Deployment, sim.StatefulSet])
def test_replicas_of_a_scale_up_at_time_0_take_their_startup_time(kind):
    web = kind("web", {"cpu": 1}, replicas=2, startup="2m")
    stepped = k8slab.Simulation(NODES, web).start("10m", progress=False)
    stepped.actions.scale("web", 3)
    updated = simulate(web, updates=[sim.WorkloadUpdate("web", at=0, replicas=3)])
    for run in stepped.finish(), updated:
        assert serving(run) == [[0, 2], [120, 3]]


def test_rollout_at_time_0_replaces_running_replicas():
    run = simulate(updates=[sim.WorkloadUpdate("web", at=0, startup="1d")])
    assert serving(run) == [[0, 3]]


def test_store_delays_pods_at_time_0_in_a_run_without_replicas():
    run = simulate(k8slab.Workload.from_frame({"pod": ["a"], "cpu": 1, "memory": "1Gi"}), store=sim.Store())
    assert run.frames.pods["bound_s"].item() > 0


@pytest.mark.long
@pytest.mark.parametrize(("pods", "expected_s"), [([], 0), ([RUNNING_POD], 120)], ids=["without pods", "with pods"])
def test_workloads_that_are_added_to_a_dump_take_their_startup_time(pods, expected_s):
    template = {"spec": {"containers": [{"name": "app"}]}}
    api = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "api"}, "spec": {"template": template}}
    simulation = k8slab.Simulation.from_kubernetes([NODE, api, *pods], workload=WEB, startups={"default/api": "2m"})
    frame = simulation.run("10m").frames.availability
    assert dict(zip(frame["workload"], frame["time_s"], strict=True)) == {"default/api": expected_s, "web": 120}


def test_scenario_has_the_key():
    text = '[cluster]\nnodes = 2\n[[deployment]]\nname = "web"\nrequests = { cpu = 1 }\n'
    assert parse_scenario(text).simulation.start_ready
    assert not parse_scenario(f"start_ready = false\n{text}").simulation.start_ready


def test_pickle_from_before_the_argument_starts_cold():
    simulation = k8slab.Simulation(NODES, WEB)
    del simulation.start_ready
    assert serving(pickle.loads(pickle.dumps(simulation)).run("10m")) == [[120, 4]]


@pytest.mark.parametrize("start_ready", [False, True])
def test_rerun_names_the_changed_default_for_a_manifest_without_the_key(start_ready):
    manifest = simulate(start_ready=start_ready).manifest()
    assert ("start_ready" in manifest) == start_ready
    with pytest.raises(InputError) as error:
        k8slab.rerun(manifest)
    assert ("start_ready=False" in str(error.value)) != start_ready


def test_text_is_no_truth_value():
    with pytest.raises(InputError, match="start_ready is 'no'"):
        k8slab.Simulation(NODES, WEB, start_ready="no")
