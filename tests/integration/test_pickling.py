"""Results survive pickling, or explain what to pickle instead."""

import os
import pickle
import subprocess
import sys

import numpy as np
import pytest

import k8slab
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.simulation import Deployment

CLUSTER = k8slab.Cluster.synthetic(nodes=5, seed=1)
WORKLOAD = k8slab.Workload.synthetic(pods=40, seed=1, cluster=CLUSTER)


def round_trip(thing):
    return pickle.loads(pickle.dumps(thing))


def test_placement_round_trips_after_display():
    placement = k8slab.schedule(CLUSTER, WORKLOAD, progress=False)
    placement._repr_html_()
    back = round_trip(placement)
    assert np.array_equal(back.node_rows, placement.node_rows)
    assert repr(back.explain(3)) == repr(placement.explain(3))


@pytest.mark.long
def test_variants_and_states_round_trip():
    found = k8slab.what_if(CLUSTER, WORKLOAD, {"more": {"requests": 1.1}}, progress=False)
    assert round_trip(found).frame.equals(found.frame)
    state = found["more"].state()
    back = round_trip(state)
    back.check()
    assert np.array_equal(back.requested, state.requested)


def test_unpickled_state_keeps_writes_when_it_grows():
    state = CLUSTER.new_state()
    state.add_nodes(["sixth"], state.allocatable[:, :1])
    back = round_trip(state)
    back.remove_node(0)
    back.add_nodes(["seventh"], state.allocatable[:, :1])
    assert back.node_alive.tolist() == [False, *[True] * 6]


def test_pickling_a_run_fails_and_suggests_alternatives():
    simulation = k8slab.Simulation(CLUSTER, Deployment("web", {"cpu": 1}))
    run = simulation.run("1m")
    with pytest.raises(TypeError, match=r"Pickle its frames or metrics"):
        pickle.dumps(run)
    assert round_trip(run.metrics) == run.metrics
    assert round_trip(simulation).run("1m").metrics == run.metrics


@pytest.mark.long
def test_pod_spec_from_another_process_has_the_hash_of_an_equal_one():
    code = "import pickle, sys, k8slab.domain.cluster.pod_spec as m;"
    code += "pickle.dump(m.PodSpec(gates=('a',)), sys.stdout.buffer)"
    environment = {**os.environ, "PYTHONHASHSEED": "123"}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, check=True)
    assert pickle.loads(done.stdout) in {PodSpec(gates=("a",))}
