"""Failure detectors and probes, as users set them from Python."""

import pickle
from dataclasses import replace
from datetime import timedelta

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError

SECOND_NS = 10**9


class NoMemory:
    def deadlines(self, arrivals_ns):
        return arrivals_ns + SECOND_NS


@pytest.mark.parametrize("detector", [sim.FixedTimeout("20s"), {"kind": "timeout", "timeout": "20s"}])
def test_timeout_of_20_seconds_detects_a_failure_within_20_seconds(detector):
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi"})
    failure = sim.ListedFailures(events=[{"at": "1m", "node": "a"}])
    web = sim.Deployment("web", {"cpu": 1}, replicas=2)
    run = k8slab.Simulation(cluster, web, faults=[failure], health=sim.Health(detector=detector)).run("2m")
    assert 10 <= run.frames.detections["delay_s"].item() <= 20


@pytest.mark.parametrize(
    ("kind", "name"),
    [(sim.FixedTimeout, "timeout")]
    + [(sim.LeaseMonitor, name) for name in ("grace", "period")]
    + [(sim.PhiAccrual, name) for name in ("expected", "min_deviation", "longest")],
)
def test_each_time_of_a_detector_takes_a_duration(kind, name):
    field = f"{name}_ns"
    expected = kind(**{field: 20 * SECOND_NS})
    for given in ({name: "20s"}, {name: 20}, {field: "20s"}, {field: timedelta(seconds=20)}, {field: 20e9}):
        assert repr(kind(**given)) == repr(expected)
    assert pickle.loads(pickle.dumps(expected)) == replace(expected) == expected
    with pytest.raises(InputError, match=r'20 means 20 ns. For seconds, pass "20s"'):
        kind(**{field: 20})
    with pytest.raises(InputError, match="got both"):
        kind(**{name: 20, field: "20s"})


def test_compared_detector_does_not_replace_the_active_one_of_its_name():
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi"})
    failure = sim.ListedFailures(events=[{"at": "1m", "node": "a"}])
    health = sim.Health(compare={"LeaseMonitor": sim.LeaseMonitor(grace="20s")})
    run = k8slab.Simulation(cluster, sim.Deployment("web", {"cpu": 1}), faults=[failure], health=health).run("3m")
    delay_s = run.frames.detections.set_index("detector")["delay_s"]
    assert delay_s["LeaseMonitor"] - delay_s["LeaseMonitor (compared)"] == 30


def test_probes_take_mappings_and_durations():
    probes = sim.Probes(liveness={"period_seconds": "1m"}, readiness=sim.Probe("readiness"), latency_seconds="500ms")
    assert (probes.liveness.period_seconds, probes.latency_seconds) == (60, 0.5)
    table = {"liveness": {"period_seconds": 60}, "readiness": {}, "latency_seconds": 0.5}
    assert sim.Health(probes={"web": table}).probes == {"web": probes}


def test_health_keeps_the_drains_of_a_generator():
    assert len(sim.Health(drains=(sim.Drain(node=node, at="1m") for node in "ab")).drains) == 2


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"detector": "20s"}, r'not a failure detector; expected one such as FixedTimeout\("20s"\)'),
        ({"detector": sim.PhiAccrual}, "got the class PhiAccrual"),
        ({"detector": NoMemory()}, "NoMemory.memory is None"),
        ({"detector": {"timeout": "20s"}}, "kind is missing"),
        ({"detector": {"kind": "timeout"}}, "timeout is missing"),
        ({"detector": {"kind": "phi", "treshold": 3}}, "did you mean 'threshold'"),
        ({"compare": [sim.PhiAccrual()]}, "expected a mapping by name"),
        ({"compare": {"quick": 5}}, "compare 'quick': 5 is not a failure detector"),
        ({"probes": {"web": {"liveness": {"period_seconds": "1.5s"}}}}, "expected whole seconds"),
        ({"drains": sim.Drain(node="a", at=0)}, "a single Drain; expected a list"),
    ],
)
def test_health_refuses_a_wrong_component_at_once(settings, message):
    with pytest.raises(InputError, match=message):
        sim.Health(**settings)
