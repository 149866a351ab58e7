"""Plans that are written down instead of searched for. The cluster has the medium nodes a, b and c."""

from dataclasses import replace

import pandas as pd

from k8slab.domain.notices import Notice
from k8slab.operations.plans.answers import CheapestNodesPlan, ConsolidationPlan, RoomPlan
from k8slab.operations.plans.answers.replayed import HARMS, Replayed


def moves(*rows):
    return pd.DataFrame(rows, columns=["pod", "from_node", "to_node", "workload"], dtype=object)


def unplaced(*rows):
    return pd.DataFrame(rows, columns=["pod", "from_node", "reason"], dtype=object)


def limits(*rows):
    return pd.DataFrame(rows, columns=["nodes", "workload", "reason"])


def new_nodes(*rows, capacity_type="on-demand"):
    """Return nodes like node a, from the name, the type and the price of each."""
    frame = pd.DataFrame(rows, columns=["node", "instance_type", "price_per_hour"])
    return frame.assign(zone="x", like="a", group="", capacity_type=capacity_type)


def notices(*codes):
    return tuple(Notice(code, f"About {code}.") for code in codes)


def replayed(*workloads, duration_ns=None, kept_nodes=0, grown=()):
    """Return a replay. Each workload is a dict of the columns that are not 0, and has an HPA if it has max_replicas."""
    columns = ("peak_replicas", *HARMS, "longest_wait_s", "cpu_shortage_percent")
    zeros = {prefix + name: 0 for name in columns for prefix in ("", "old_")}
    frame = pd.DataFrame([zeros | {"max_replicas": float("nan")} | row for row in workloads])
    return Replayed(frame, duration_ns, kept_nodes, grown)


_COMMON = {
    "question": "What can be saved?",
    "inputs": {},
    "notices": (),
    "moves": moves(("default/web-0", "a", "c", "default/web"), ("default/web-1", "b", "c", "default/web")),
    "usage": pd.DataFrame({"when": ["before"] * 3 + ["after"], "node": list("abcc"), "instance_type": "medium"}),
    "limits": limits(),
    "interrupted": False,
}
_CONSOLIDATION = ConsolidationPlan(
    **_COMMON,
    removed=["a", "b"],
    drainable=["a", "b"],
    bound=2,
    saving_per_hour=None,
    drain_saving_per_hour=None,
    drain=None,
    order_dependent=[],
)
_REPLACEMENT = CheapestNodesPlan(
    **_COMMON,
    nodes=new_nodes(("new-node-0", "small", 0.1), ("new-node-1", "small", 0.1)),
    cost_per_hour=0.2,
    bound=0.15,
    current_cost_per_hour=0.6,
    replaced=["a", "b", "c"],
    kept=[],
    not_recreated=[],
    unplaced=unplaced(),
    stranded=[],
    headroom=0.0,
    survive=None,
)
_ROOM = RoomPlan(
    **_COMMON,
    workload="default/big",
    pods=1,
    placements=pd.DataFrame({"pod": ["default/big-0"], "to_node": ["a"]}),
    bound=1,
    reason="Insufficient cpu.",
)


def consolidation(**changes):
    """Return a plan without prices that drains a and b."""
    return replace(_CONSOLIDATION, **changes)


def replacement(**changes):
    """Return a plan that replaces all nodes, for 0.6 per hour, with two small ones for 0.2."""
    return replace(_REPLACEMENT, **changes)


def room(**changes):
    """Return a plan that moves two pods to c, after which a pod of default/big fits on a."""
    return replace(_ROOM, **changes)


def assert_says(sentences, *phrases):
    """Assert that there is one sentence for each phrase, in this order."""
    assert len(sentences) == len(phrases), sentences
    for sentence, phrase in zip(sentences, phrases, strict=True):
        assert phrase in sentence, sentence
