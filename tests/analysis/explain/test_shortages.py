"""The amounts with which an explanation shows that a pod or a gang did not fit."""

import pytest

import k8slab
from k8slab.units import listed
from tests.support.simulation.small_inputs import nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def explained(cluster, workload):
    return k8slab.Simulation(cluster, workload).run(100).explain("a", at=50).text


def test_only_the_resource_that_is_short_in_total_is_named():
    text = explained(nodes(1), pods(name=["a"], cpu=5))
    assert "The pod requests 5 cores. The node that it could use had 4 cores for pods." in text


def test_total_that_just_suffices_is_shown_with_the_largest_piece():
    text = explained(nodes(2), pods(name=["a"], cpu=8))
    assert (
        "The pod requests 8 cores. The 2 nodes that it could use had 8 cores for pods, but at most 4 cores on one"
        in text
    )


def test_resources_that_are_short_on_different_nodes_are_all_named():
    # One node lacks CPU, and the other memory. Both have room for one more pod, so the number of pods is not named.
    text = explained(nodes(2, cpu=[1, 4], memory=["8Gi", "1Gi"]), pods(name=["a"], cpu=2, memory="2Gi"))
    assert (
        "The pod requests 2 cores and 2 GiB memory. The 2 nodes that it could use had 5 cores and 9 GiB memory" in text
    )
    assert "but no node had enough of each." in text


@pytest.mark.long
def test_gang_needs_a_piece_for_each_pod():
    # Two nodes of 3 cores hold only two of three pods of 2 cores.
    text = explained(nodes(2, cpu=3), pods(name=list("abc"), cpu=2, gang="g", min_count=3))
    assert "in 3 pods" in text
    assert "but not in pieces that hold so many of its pods." in text


def test_list_counts_the_names_beyond_three_unless_there_is_only_one():
    assert listed("abcd") == "a, b, c and d"
    assert listed("abcde") == "a, b, c and 2 more"


@pytest.mark.long
def test_wait_reaches_the_end_of_the_run_only_if_the_pod_never_starts():
    workload = pods(name=list("abc"), cpu=4, duration_s=[60, 500, 500])
    run = k8slab.Simulation(nodes(1), workload).run(100)
    assert "from 0s to 1m." in run.explain("b").text
    assert "from 0s to the end of the run" in run.explain("c").text
