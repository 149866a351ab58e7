"""The levels of a `Topology`, and the nodes that its placer counts out for a job."""

from types import SimpleNamespace

import numpy as np
import pytest

import k8slab
from k8slab.application.jobs.topology import Topology, TopologyPlacer
from k8slab.application.jobs.tracker import WaitingJob
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.domain.topology.placement import DomainTree
from k8slab.domain.topology.request import Slice, TopologyRequest
from k8slab.errors import InputError, UnknownName
from tests.support.simulation.small_inputs import nodes, pods

TREE = DomainTree(["rack", HOSTNAME], {"rack": Codes.of("aab"), HOSTNAME: Codes.of("xyz")}, 3)
ONE_RACK = TopologyRequest(required="rack")
PAIRS = TopologyRequest(required="rack", slices=(Slice(HOSTNAME, 2),))


def test_node_is_the_last_level_once():
    assert Topology(["rack"]).levels == Topology(("rack", "node")).levels == ("rack", HOSTNAME)
    assert Topology(["rack"], required="rack").default_request == ONE_RACK
    assert Topology(["rack"], preferred="node").default_request == TopologyRequest(preferred=HOSTNAME)


@pytest.mark.parametrize(
    ("levels", "settings", "message"),
    [
        ("rack", {}, "expected node labels"),
        (["rack", ""], {}, "expected node labels"),
        (["rack", 3], {}, "expected node labels"),
        (["rack", "rack"], {}, "each label once"),
        (["node", "rack"], {}, "the node only last"),
        (["rack"], {"required": "rack", "preferred": "node"}, "either required or preferred"),
    ],
)
def test_invalid_topology_is_rejected(levels, settings, message):
    with pytest.raises(InputError, match=message):
        Topology(levels, **settings)


def test_default_level_must_be_one_of_the_levels():
    with pytest.raises(UnknownName, match="block"):
        Topology(["rack"], preferred="block")


def placer_of(sizes, request, *, plain=True, exact=True, force=False, allowed=(1, 1, 1), refuses=()):
    """Return a placer for one job. The policy's filters reject every pod but the first on the nodes in `refuses`."""

    def accepts(rows, chosen):
        is_first = np.append(True, chosen[1:] != chosen[:-1])
        return is_first | ~np.isin(chosen, refuses)

    parts = SimpleNamespace(
        state=SimpleNamespace(
            pod_request=np.array([[size, 1] for size in sizes]), plain=lambda rows: (rows > 0) | plain
        ),
        model=SimpleNamespace(
            tree=TREE,
            is_exact=lambda waiting: exact,
            domains=lambda job, waiting: SimpleNamespace(nodes=np.arange(3), bounds=np.array([0, 3])),
            needs=SimpleNamespace(allowed=np.array([allowed], dtype=bool), node_class=np.zeros(len(sizes), dtype=int)),
        ),
        placer=SimpleNamespace(accepts=accepts),
        force=force,
        attempts=0,
    )
    placer = TopologyPlacer(parts, Topology(["rack"]))
    placer.requests.append(request)
    return placer


def waiting(count, needed=None):
    return WaitingJob(np.arange(count), needed or count, is_extra=False, peer_node=-1)


def chosen(sizes, free, request=ONE_RACK, needed=None, among=None, **settings):
    capacity = SimpleNamespace(resources=np.array([[amount, 99] for amount in free]))
    found = placer_of(sizes, request, **settings).choose(0, waiting(len(sizes), needed), capacity, among)
    return None if found is None else found.tolist()


@pytest.mark.parametrize(
    ("sizes", "topology", "settings", "accepted"),
    [
        ([2, 1], ONE_RACK, {}, True),
        ([2, 2], PAIRS, {}, True),
        ([2, 1], PAIRS, {}, False),
        ([2, 2], ONE_RACK, {"plain": False}, False),
        ([2, 2], ONE_RACK, {"exact": False}, False),
        ([2, 2], ONE_RACK, {"force": True}, False),
    ],
)
def test_jobs_that_counting_cannot_place_are_declined(sizes, topology, settings, accepted):
    placer = placer_of(sizes, topology, **settings)
    assert (placer.accepts(0, waiting(2)), placer.declined) == (accepted, set() if accepted else {0})


def test_job_takes_the_tightest_rack_by_all_of_its_room():
    assert chosen([2, 2], [20, 0, 6]) == [2, 2]
    assert chosen([2, 2], [2, 2, 3]) == [0, 1]
    assert chosen([2, 2], [2, 1, 3]) is None


def test_nodes_can_be_excluded_by_the_pod_and_by_the_caller():
    assert chosen([2, 2], [20, 0, 6], allowed=(1, 1, 0)) == [0, 0]
    assert chosen([2, 2], [20, 0, 6], among=np.array([True, True, False])) == [0, 0]


def test_node_keeps_the_pods_that_the_filters_accept():
    assert chosen([2, 2], [4, 2, 0], refuses=[0]) == [0, 1]
    assert chosen([2, 1], [4, 2, 0], refuses=[0]) in ([0, 1], [1, 0])


def test_elastic_job_gets_as_many_pods_or_whole_slices_as_fit():
    assert chosen([1] * 4, [3, 0, 2], needed=2) == [0, 0, 0]
    assert chosen([1] * 4, [3, 0, 2], needed=4) is None
    assert chosen([1] * 4, [3, 0, 0], PAIRS, needed=2) == [0, 0]
    assert chosen([1] * 4, [3, 2, 0], PAIRS) == [0, 0, 1, 1]


def test_smaller_last_pod_fits_beside_the_others_or_is_left_out():
    assert chosen([2, 2, 1], [0, 0, 5]) == [2, 2, 2]
    assert chosen([2, 2, 1], [4, 1, 0]) == [0, 0, 1]
    assert chosen([2, 2, 1], [4, 0, 0]) is None
    assert chosen([2, 2, 1], [4, 0, 0], needed=2) == [0, 0]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:The cluster is too small")
def test_required_level_of_the_queue_makes_a_job_wait_for_one_rack():
    cluster = nodes(2, **{"label:rack": ["a", "b"]})
    workload = pods(name=list("ab"), cpu=3, gang="g", min_count=2)
    for settings, started in (({"required": "rack"}, 0), ({"preferred": "rack"}, 2)):
        queue = k8slab.QueuePolicy(topology=Topology(["rack"], **settings))
        assert len(k8slab.Simulation(cluster, workload, queue=queue).run(10).frames.pod_intervals) == started


def test_elastic_job_gets_no_more_slices_than_it_has():
    assert chosen([1] * 4, [20, 0, 0], PAIRS, needed=2) == [0] * 4
