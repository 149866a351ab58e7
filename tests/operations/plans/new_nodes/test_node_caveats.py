"""The notices about new nodes and their prices, and the wait for those nodes."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.operations.plans.commands.steps import Matching
from k8slab.operations.plans.new_nodes.after_migration import _awaited
from k8slab.operations.plans.new_nodes.node_caveats import _about_platforms, price_caveats, type_caveats
from k8slab.operations.plans.new_nodes.node_kinds import Offer
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue
from tests.support.kubernetes.cluster_objects import node
from tests.support.kubernetes.eks import TYPE, eks_node, price_list
from tests.support.kubernetes.packed import ZONE
from tests.support.kubernetes.parsed import dump_of

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks


def settled(*objects):
    return Settled(k8slab.ClusterWhatIf(list(objects), progress=False)._baseline())


def counts(notices):
    return {notice.code: notice.count for notice in notices}


@pytest.fixture(scope="module")
def cluster():
    spot = eks_node("b", labels={"eks.amazonaws.com/capacityType": "SPOT"})
    return settled(eks_node("a"), spot, eks_node("c", "g5.xlarge"))


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["m5.xlarge", "g5.xlarge"], {}),
        (["m5.xlarge", "t3.large", "g5.2xlarge"], {"burstable-types": 1, "assumed-zones": 2}),
        (["g4dn.xlarge"], {"new-accelerators": 1, "assumed-zones": 1}),
    ],
)
def test_only_types_that_the_cluster_lacks_get_notices(names, expected, cluster, tmp_path):
    types = InstanceCatalogue.load(price_list(tmp_path, *names))
    assert counts(type_caveats(cluster, [Offer(item, "eu-west-1a", "a") for item in types.values()])) == expected


@pytest.mark.parametrize(("zone", "more"), [("eu-west-1b", set()), ("us-east-1a", {"other-region"})])
def test_prices_are_doubtful_for_spot_nodes_and_in_another_region(zone, more, cluster, tmp_path):
    listed = InstanceCatalogue.load(price_list(tmp_path, "m5.xlarge", "g5.xlarge"))
    types = InstanceCatalogue(replace(item, zones=(zone,)) for item in listed.values())
    found = counts(price_caveats(cluster, types, np.arange(3)))
    assert (set(found), found["spot-prices"]) == ({"spot-prices", *more}, 1)


def test_platforms_of_new_nodes_are_compared_with_the_current_ones(cluster):
    mixed = settled(eks_node("a", labels={"kubernetes.io/os": "windows"}), eks_node("b", "m6g.xlarge"))
    assert set(counts(_about_platforms(cluster, mixed.nodes))) == {"windows-prices", "new-architecture"}
    assert set(counts(_about_platforms(mixed, mixed.nodes))) == {"windows-prices", "several-architectures"}
    assert not counts(_about_platforms(mixed, cluster.nodes))


def test_wait_counts_the_ready_nodes_of_the_same_type_and_zone():
    old = [eks_node("up", zone="x"), eks_node("down", zone="x"), eks_node("far", zone="y"), node("untyped", "x")]
    old[0]["status"]["conditions"] = [{"type": "Ready", "status": "True"}]
    old[1]["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    new = [eks_node("p", zone="x"), eks_node("q", zone="x"), eks_node("r", "m5.large", "x")]
    assert _awaited(dump_of(*old), dump_of(*old, *new)) == [
        Matching(1, f"{TYPE}=m5.large,{ZONE}=x"),
        Matching(3, f"{TYPE}=m5.xlarge,{ZONE}=x", "metadata.name!=down"),
    ]
