"""The probes of a manifest detect hangs, unless the run states its own."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.experiments.runtime.scenario import parse_scenario

CHECK = {"httpGet": {"port": 80}}
# Each container hangs 95 s after its start.
HANGS = [sim.PodHangs(mtbf=95, shape=0, duration="10m")]


def simulate(*containers, faults=HANGS, until=150, **settings):
    status = {"allocatable": {"cpu": 4, "memory": "8Gi", "pods": 9}}
    spec = {"containers": [{"name": f"c{index}", **container} for index, container in enumerate(containers)]}
    objects = [{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}, "status": status}] + [
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": name},
            "spec": {"template": {"spec": spec}},
        }
        for name in ("api", "web")
    ]
    return k8slab.Simulation.from_kubernetes(objects, faults=faults, **settings).run(until)


def kills_s(run):
    healing = run.frames.healing
    return sorted(set(healing.loc[healing["reason"] == "liveness probe failed", "time_ns"] / 1e9))


@pytest.mark.parametrize("health", [None, sim.Health(heartbeat="5s")], ids=["default", "other settings"])
def test_liveness_probe_restarts_a_hung_pod(health):
    run = simulate({"livenessProbe": CHECK | {"periodSeconds": 20, "failureThreshold": 2}}, health=health)
    assert kills_s(run) == [121]
    assert (
        "default/web had a liveness probe every 20 s with a failure threshold of 2 and a timeout of 1 s"
        in run.methods()
    )


def test_readiness_probe_keeps_traffic_from_a_hung_pod():
    run = simulate({"readinessProbe": CHECK})
    assert (run.frames.health["time_ns"] / 1e9).tolist() == [121, 121]
    assert kills_s(run) == []


def test_fastest_probe_of_several_containers_acts():
    slow, fast = ({"livenessProbe": CHECK | {"failureThreshold": count}} for count in (5, 1))
    assert kills_s(simulate({"readinessProbe": CHECK}, slow, fast)) == [101]


@pytest.mark.parametrize(("probes", "restarts"), [({}, 0), ({"default/web": {"liveness": {}}}, 1)])
def test_stated_probes_replace_all_those_of_the_manifests(probes, restarts):
    run = simulate({"livenessProbe": CHECK}, health=sim.Health(probes=probes))
    assert run.metrics["restarts"][0] == restarts
    assert "probes of the manifests" not in run.methods()


def test_probe_allows_for_a_given_startup_time():
    run = simulate({"livenessProbe": CHECK}, startups={"default/api": 80, "default/web": 80}, start_ready=False)
    assert run.frames.availability["time_s"].min() == 80
    assert kills_s(run) == [121]


def test_recovery_from_a_hang_does_not_shorten_the_startup():
    faults = [sim.PodHangs(mtbf=95, shape=0, duration=40)]
    settings = {"startups": {"default/api": 200, "default/web": 200}, "start_ready": False}
    run = simulate({"readinessProbe": CHECK}, faults=faults, until=220, **settings)
    assert run.frames.availability["time_s"].min() == 200


@pytest.mark.parametrize(("start_ready", "expected_s"), [(True, 121), (False, 321)])
def test_initial_delay_is_over_for_a_replica_that_starts_ready(start_ready, expected_s):
    run = simulate({"livenessProbe": CHECK | {"initialDelaySeconds": 300}}, until=330, start_ready=start_ready)
    assert kills_s(run) == [expected_s]


@pytest.mark.parametrize(("line", "expected"), [("heartbeat = 5", None), ("probes = {}", {})])
def test_scenario_states_probes_only_with_the_key(line, expected):
    text = f'[cluster]\nnodes = 2\n[[deployment]]\nname = "web"\nrequests = {{ cpu = 1 }}\n[health]\n{line}\n'
    assert parse_scenario(text).simulation.health.probes == expected
