"""The arguments of the questions whose answer is a plan."""

import pytest

import k8slab
from k8slab.errors import InputError, UnknownName
from k8slab.operations.plans.allowances import MOVES, NEW_NODES, Allow, as_allowed
from k8slab.operations.plans.questions import _check_reserves, _group_names
from k8slab.operations.plans.stranded import as_accepted
from tests.support.kubernetes.cluster_objects import node
from tests.support.kubernetes.packed import TYPES, catalogue_of

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
CATALOGUE = catalogue_of({"types": TYPES})


@pytest.fixture(scope="module")
def cluster():
    nodes = [
        node("a", labels={"karpenter.sh/nodepool": "general", "pool": "other"}),
        node("b", labels={"example.com/node-group": "batch"}),
        node("c", labels={"pool": "web"}),
        node("d", labels={"pool/size": "large"}),
    ]
    return k8slab.ClusterWhatIf(nodes, progress=False)


def test_allow_takes_a_list_and_commas():
    allowed = as_allowed(["other-os, virtual-node", "other-architecture"], MOVES)
    assert allowed == {Allow.OTHER_OS, Allow.VIRTUAL_NODE, Allow.OTHER_ARCHITECTURE}
    assert as_allowed("burstable,special", NEW_NODES) == {Allow.BURSTABLE, Allow.SPECIAL}


@pytest.mark.parametrize(("value", "known"), [("burstable", MOVES), ("virtual-node", NEW_NODES)])
def test_allow_rejects_a_value_of_another_question(value, known):
    with pytest.raises(UnknownName, match=value):
        as_allowed(value, known)


def test_accept_takes_a_list_and_commas():
    assert as_accepted(["Job/train, shop/db", "Pod"], "zone") == ["Job/train", "shop/db", "Pod"]
    assert as_accepted((), None) == []


@pytest.mark.parametrize(("headroom", "survive"), [(0, None), (0.99, "node"), (0.5, "zone")])
def test_headroom_from_0_to_below_1_is_valid(headroom, survive):
    _check_reserves(headroom, survive)


@pytest.mark.parametrize("question", ["consolidate", "cheapest_nodes"])
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"headroom": 1}, "expected a share below 1"),
        ({"headroom": -0.1}, "headroom"),
        ({"effort": 0}, "effort"),
        ({"accept": "Job"}, "accept requires survive"),
        ({"accept": "a b", "survive": "node"}, "expected KIND"),
        ({"exclude": "web"}, "require requests"),
        ({"margin": 0.1}, "require requests"),
    ],
)
def test_invalid_argument_is_an_error(question, arguments, message, cluster):
    with pytest.raises(InputError, match=message):
        getattr(cluster, question)(CATALOGUE, **arguments)


def test_only_the_loss_of_a_node_or_zone_can_be_survived(cluster):
    with pytest.raises(UnknownName, match="rack"):
        cluster.consolidate(survive="rack")
    with pytest.raises(InputError, match="at least two zones"):
        cluster.consolidate(survive="zone")


def test_cheapest_nodes_need_a_catalogue_and_at_least_one_type(cluster):
    with pytest.raises(InputError, match="catalogue=None"):
        cluster.cheapest_nodes(None)
    with pytest.raises(InputError, match=r"max_types.*\b1\b"):
        cluster.cheapest_nodes(CATALOGUE, max_types=0)


def test_label_of_a_provider_names_a_group_before_a_label_such_as_pool(cluster):
    assert _group_names(cluster._baseline().dump) == {"a": "general", "b": "batch", "c": "web"}
