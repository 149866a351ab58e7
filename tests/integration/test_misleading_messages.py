"""Hints lead to a call that works, and a text states nothing that was not measured."""

import signal

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, Interrupted


@pytest.mark.parametrize(("name", "meant"), [("ffd", "first-fit"), ("best-fit-decreasing", "best-fit")])
def test_decreasing_heuristic_points_to_the_order(name, meant):
    with pytest.raises(InputError, match=f'Use "{meant}" with order="decreasing"'):
        k8slab.schedule(k8slab.Cluster.synthetic(2), k8slab.Workload.synthetic(2), name)


def test_mapping_as_a_raft_delay_points_to_links():
    with pytest.raises(InputError, match="links="):
        k8slab.raft.NetworkModel(delay={("n1", "n2"): "50ms"})


@pytest.mark.long
def test_run_that_is_stopped_at_time_zero_gives_no_requested_share():
    @k8slab.score_plugin
    def stop_button(free_cpu_milli, score):
        signal.raise_signal(signal.SIGINT)
        score[:] = free_cpu_milli

    web = sim.Deployment("web", {"cpu": 1}, startup="1m")
    batch = sim.PodStream("batch", k8slab.Workload.synthetic(2), sim.Poisson("10s"), sim.Exponential("100s"))
    with pytest.raises(Interrupted) as stopped:
        k8slab.Simulation(k8slab.Cluster.synthetic(2), [web, batch], policy=stop_button).run("1h", progress=False)
    assert "in 0s" in stopped.value.partial.text
    assert "allocatable" not in stopped.value.partial.text
