"""The smallest change that makes a pod schedulable, against exhaustive search and worked examples."""

from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import k8slab
from k8slab import Workload
from k8slab.analysis.frames import check_frame
from k8slab.domain.cluster.pod_spec import NodeTerm, Requirement, SpreadConstraint
from k8slab.experiments.scheduling import smallest_change as module
from k8slab.experiments.scheduling.constraints import Constraint
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.experiments.scheduling.smallest_change import (
    MAX_CONSTRAINTS,
    SmallestChange,
    smallest_change,
    smallest_change_on,
)
from k8slab.policies import Policy
from k8slab.policies.plugins import NodeAffinity, PodTopologySpread
from tests.reference.kube.objects import REQUIRED
from tests.reference.naive_smallest_change import Json, naive_smallest_changes
from tests.support.scheduling.scenarios import complete_cluster
from tests.support.scheduling.unschedulable_pods import (
    APPS,
    HOSTNAME,
    KEYS,
    LARGE_CASES,
    LARGE_IDS,
    ZONE,
    far,
    inputs,
    large,
    near,
    node,
    pod,
    spread,
    term,
)
from tests.support.strategies import examples

GPU = {"key": "dedicated", "value": "gpu", "effect": "NoSchedule"}
SPOT = {"key": "spot", "value": "", "effect": "NoExecute"}


# -- Helpers ---------------------------------------------------------------------


def in_zone(*zones: str) -> Json:
    rule = {"key": ZONE, "operator": "In", "values": list(zones)}
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}}


def service(app: str) -> Json:
    metadata = {"name": app, "namespace": "default"}
    return {"kind": "Service", "metadata": metadata, "spec": {"selector": {"app": app}}}


def find_changes(objects: list[Json], asked: Json, policy: Policy | None = None) -> SmallestChange:
    found = smallest_change(policy or k8slab.policy("kube-default"), *inputs(objects, asked), 0)
    check_frame("smallest_change", found.frame)
    return found


def summarize(found: SmallestChange) -> list[tuple[list[tuple[str, str]], list[str]]]:
    return [([(item.kind, item.what) for item in change.constraints], list(change.nodes)) for change in found.changes]


# -- One constraint of each kind ---------------------------------------------------


@pytest.mark.parametrize(
    ("objects", "asked", "kind", "what", "nodes", "words"),
    [
        (
            [node("a"), node("b")],
            pod("p", nodeSelector={"disk": "ssd"}),
            "node selector",
            "disk=ssd",
            ["a", "b"],
            "its node selector did not require disk=ssd",
        ),
        (
            [node("a", "z1"), node("b")],
            pod("p", affinity=in_zone("z2")),
            "node affinity",
            "required",
            ["a", "b"],
            "it had no required node affinity",
        ),
        ([node("a"), node("b")], pod("p", on="c"), "node name", "c", ["a", "b"], "its nodeName were not c"),
        (
            [node("a", taints=[GPU]), node("b", taints=[GPU, SPOT])],
            pod("p"),
            "taint",
            "{dedicated: gpu}",
            ["a"],
            "it tolerated {dedicated: gpu}",
        ),
        (
            [node("a", unschedulable=True)],
            pod("p"),
            "taint",
            "{node.kubernetes.io/unschedulable: }",
            ["a"],
            "the node was uncordoned or it tolerated {node.kubernetes.io/unschedulable: }",
        ),
        (
            [node("a"), node("b", cpu="1500m"), pod("q", "a", "1")],
            pod("p", cpu="2"),
            "request",
            "cpu",
            ["a", "b"],
            "it requested 500m less cpu (a larger change is needed on 1 of them)",
        ),
        (
            [node("a", pods=1), pod("q", "a"), pod("r", "a")],
            pod("p"),
            "pods",
            "pods",
            ["a"],
            "the node allowed 2 more pods",
        ),
        (
            [node("a"), pod("q", "a", port=80)],
            pod("p", port=80),
            "host port",
            "80/TCP",
            ["a"],
            "it did not request host port 80/TCP",
        ),
        (
            [node("a", "z1"), node("b", "z2", cpu="0"), pod("q", "a")],
            pod("p", cpu="1", topologySpreadConstraints=[spread(nodeAffinityPolicy="Ignore")]),
            "spread",
            f"{ZONE}, max skew 1",
            ["a"],
            f"its spread over {ZONE} were soft (ScheduleAnyway)",
        ),
        (
            [node("a", "z1"), node("b")],
            pod("p", affinity=near(term("db", ZONE))),
            "affinity",
            f"pods of app=db over {ZONE}",
            ["a", "b"],
            f"it had no affinity to pods of app=db over {ZONE}",
        ),
        (
            [node("a", "z1"), node("b", "z1"), pod("q", "a", app="db")],
            pod("p", affinity=far(term("db", ZONE))),
            "anti-affinity",
            f"pods of app=db over {ZONE}",
            ["a", "b"],
            f"it had no anti-affinity to pods of app=db over {ZONE}",
        ),
        (
            [
                node("a", "z1"),
                node("b", "z1"),
                *(pod(f"q{i}", "a", app="db", affinity=far(term("web", ZONE))) for i in range(5)),
            ],
            pod("p"),
            "existing anti-affinity",
            f"default/q0, default/q1, default/q2 and 2 more pods to pods of app=web over {ZONE}",
            ["a", "b"],
            f"default/q0, default/q1, default/q2 and 2 more pods had no anti-affinity to pods of app=web over {ZONE}",
        ),
        (
            [node("a"), node("b")],
            pod("p", schedulingGates=[{"name": "quota"}, {"name": "image"}]),
            "scheduling gates",
            "[quota image]",
            ["a", "b"],
            "its scheduling gates [quota image] were removed",
        ),
    ],
)
def test_single_blocking_constraint_is_found(
    objects: list[Json], asked: Json, kind: str, what: str, nodes: list[str], words: str
) -> None:
    found = find_changes(objects, asked)
    small = [change for change in found.changes if [item.kind for item in change.constraints] == [kind]]
    assert [(item.constraints[0].what, list(item.nodes), item.text) for item in small] == [(what, nodes, words)]
    if len(found.changes) == 1:
        assert found.text.startswith("default/p would run on ")
        assert found.text.endswith(f" if {words}.")


def test_constraints_added_by_the_profile_are_found() -> None:
    base = k8slab.policy("kube-default")
    affinity = NodeAffinity(added_required=(NodeTerm((Requirement("disk", "In", ("ssd",)),)),))
    added = replace(base, filters=tuple(affinity if f.name == affinity.name else f for f in base.filters))
    assert summarize(find_changes([node("a")], pod("p"), added)) == [([("added node affinity", "required")], ["a"])]
    default = PodTopologySpread(defaults=(SpreadConstraint(ZONE, 1, True, None),))
    spreading = replace(base, filters=tuple(default if f.name == default.name else f for f in base.filters))
    objects = [node("a", "z1"), node("b", "z2", cpu="0"), pod("q", "a"), service("web")]
    assert (
        summarize(find_changes(objects, pod("p", cpu="1"), spreading))
        == [
            ([("request", "cpu")], ["b"]),
            ([("default spread", f"{ZONE}, max skew 1")], ["a"]),
        ][::-1]
    )
    # The default does not apply to a pod with its own spread constraint.
    own = pod("p", cpu="1", topologySpreadConstraints=[spread(HOSTNAME, 5)])
    assert summarize(find_changes(objects, own, spreading)) == [([], ["a"])]


def test_custom_filter_sees_the_reduced_request() -> None:
    @k8slab.filter_plugin
    def half_empty(used_cpu_milli, allocatable_cpu_milli, feasible):
        feasible[:] = 2 * used_cpu_milli <= allocatable_cpu_milli

    @k8slab.filter_plugin
    def not_small(request_cpu_milli, feasible):
        feasible[:] = request_cpu_milli >= 600

    policy = k8slab.policy("kube-default").with_filter(half_empty)
    objects = [node("a", cpu="1")]
    assert summarize(find_changes(objects, pod("p", cpu="700m"), policy)) == [([("filter", "half_empty")], ["a"])]
    # Reduced to what fits, the request still exceeds half of the node.
    asked = pod("p", cpu="3")
    both = [("request", "cpu"), ("filter", "half_empty")]
    assert summarize(find_changes(objects, asked, policy)) == [(both, ["a"])]
    # The reduced request is 500m on a and 700m on b.
    policy = k8slab.policy("kube-default").with_filter(not_small)
    found = find_changes([node("a", cpu="500m"), node("b", cpu="700m")], pod("p", cpu="1"), policy)
    assert summarize(found) == [([("request", "cpu")], ["b"])]
    assert found.changes[0].text == "it requested 300m less cpu"


def test_relaxing_existing_anti_affinity_keeps_other_pods_constraints() -> None:
    objects = [
        node("a", "z1", cpu="3"),
        node("b", cpu="0"),
        pod("q", "a", "1", affinity=far(term("web", ZONE))),
        pod("r", "a", "1"),
        pod("s", "b", affinity=far(term("web", HOSTNAME))),
    ]
    (change,) = find_changes(objects, pod("p", cpu="1")).changes
    assert [item.what for item in change.constraints] == [f"default/q to pods of app=web over {ZONE}"]
    assert change.nodes == ("a",)


# -- several constraints -------------------------------------------------------------


def test_minimal_changes_are_sorted_by_nodes_gained() -> None:
    objects = [
        node("a", taints=[GPU]),
        node("b", taints=[GPU]),
        node("c", cpu="500m"),
        node("d", taints=[SPOT, GPU]),
        node("e", cpu="900m"),
    ]
    found = find_changes([*objects, node("f", taints=[SPOT], cpu="0")], pod("p", cpu="1"))
    assert summarize(found) == [([("taint", "{dedicated: gpu}")], ["a", "b"]), ([("request", "cpu")], ["c", "e"])]
    assert found.text == (
        "default/p would run on 2 nodes (a, b) if it tolerated {dedicated: gpu}; "
        "or on 2 nodes (e, c) if it requested 100m less cpu (a larger change is needed on 1 of them)."
    )
    second = found.frame.iloc[1].to_dict()
    assert second == {
        "change": 1,
        "constraint": "request",
        "what": "cpu",
        "cut": 100,
        "unit": "milli",
        "best_node": "e",
        "enough_on": 1,
        "nodes": 2,
    }
    assert found.size == 1
    assert found.complete


def test_mutual_anti_affinity_needs_both_directions_relaxed() -> None:
    apart = far(term("web", HOSTNAME))
    objects = [node("a"), node("b"), pod("q", "a", affinity=apart), pod("r", "b", affinity=apart)]
    kinds = [
        ("anti-affinity", f"pods of app=web over {HOSTNAME}"),
        ("existing anti-affinity", f"default/q and default/r to pods of app=web over {HOSTNAME}"),
    ]
    assert summarize(find_changes(objects, pod("p", affinity=apart))) == [(kinds, ["a", "b"])]


def test_requests_are_reduced_for_the_node_with_most_capacity() -> None:
    asked = pod("p", cpu="4")
    asked["spec"]["containers"][0]["resources"]["requests"]["memory"] = "16Gi"
    found = find_changes([node("a", cpu="1"), node("b", cpu="3"), node("c", cpu="2")], asked)
    (change,) = found.changes
    assert (change.best, change.cuts, change.enough) == ("b", {"cpu": 1000, "memory": 8 * 2**30}, 1)
    words = "it requested 1 core less cpu and it requested 8 GiB less memory (a larger change is needed on 2 of them)"
    assert change.text == words


def test_tolerating_a_taint_changes_spread_counts() -> None:
    # z1 has one matching pod, on a. z2 has two on a tainted node, which count only if the taint is tolerated.
    objects = [
        node("a", "z1"),
        node("b", "z2", cpu="0"),
        node("c", "z2", cpu="0", taints=[GPU]),
        pod("q", "a"),
        pod("r", "c"),
        pod("s", "c"),
    ]
    asked = pod("p", cpu="1", topologySpreadConstraints=[spread(nodeTaintsPolicy="Honor")])
    changes = summarize(find_changes(objects, asked))
    assert ([("taint", "{dedicated: gpu}")], ["a"]) in changes
    ignoring = pod("p", cpu="1", topologySpreadConstraints=[spread()])
    assert summarize(find_changes(objects, ignoring)) == [([], ["a"])]


def test_relaxing_a_selector_can_expose_an_empty_spread_domain() -> None:
    # Without the selector, the empty zone z2 counts too, so node a would exceed the maximum skew.
    objects = [node("a", "z1", cpu="1"), node("b", "z2", cpu="0"), pod("q", "a")]
    asked = pod("p", cpu="1", nodeSelector={"disk": "ssd"}, topologySpreadConstraints=[spread()])
    objects[0]["metadata"]["labels"]["disk"] = "hdd"
    assert summarize(find_changes(objects, asked)) == [
        ([("node selector", "disk=ssd"), ("spread", f"{ZONE}, max skew 1")], ["a"]),
        ([("node selector", "disk=ssd"), ("request", "cpu")], ["b"]),
    ]


def test_removing_an_affinity_term_enables_the_first_pod_exception() -> None:
    # The pod matches its first term but not its second. Without the second, it is the first pod of its group.
    asked = pod("p", affinity=near(term("web", HOSTNAME), term("db", HOSTNAME)))
    assert summarize(find_changes([node("a")], asked)) == [([("affinity", f"pods of app=db over {HOSTNAME}")], ["a"])]


# -- No change needed or found --------------------------------------------------------


def test_schedulable_pod_needs_no_change() -> None:
    found = find_changes([node("a"), node("b", cpu="0")], pod("p", cpu="1"))
    assert summarize(found) == [([], ["a"])]
    assert found.text == "default/p needs no change: it already fits on 1 node (a)."
    assert len(found.frame) == 0


def test_search_is_limited_to_max_constraints() -> None:
    labels = {f"l{number}": "x" for number in range(MAX_CONSTRAINTS)}
    assert find_changes([node("a")], pod("p", nodeSelector=labels)).size == MAX_CONSTRAINTS
    found = find_changes([node("a")], pod("p", cpu="9", nodeSelector=labels))
    assert (found.size, found.fewest, found.changes) == (-1, MAX_CONSTRAINTS + 1, ())
    assert found.text == (
        "No change of up to 4 constraints would let default/p run. Each node needs at least 5 constraints relaxed."
    )
    assert len(found.frame) == 0


def test_truncated_search_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_EVALUATIONS", 3)
    apps = [term(f"db{number}", HOSTNAME) for number in range(3)]
    found = find_changes([node("a")], pod("p", affinity=near(*apps)))
    assert (found.size, found.complete) == (-1, False)
    assert found.text == (
        "No change of up to 4 constraints was found that would let default/p run. "
        "The search stopped after 3 combinations, so other changes may exist."
    )


def test_cluster_without_nodes_is_reported() -> None:
    nodes, pods = inputs([node("a")], pod("p"))
    nodes = replace(nodes, alive=np.zeros(1, dtype=np.bool_))
    found = smallest_change(k8slab.policy("kube-default"), nodes, pods, 0)
    assert found.text == "default/p cannot run: there are no nodes."


def test_names_are_escaped_and_the_table_is_shown() -> None:
    found = find_changes([node("a", taints=[{"key": "<b>", "value": "", "effect": "NoSchedule"}])], pod("p"))
    assert "&lt;b&gt;" in found._repr_html_()
    assert "<b>" not in found._repr_html_()
    assert "<table" in found._repr_html_()
    assert repr(found) == f"<SmallestChange {found.text}>"


# -- During a run --------------------------------------------------------------------------


def test_search_uses_the_current_snapshot_without_changing_it() -> None:
    apart = far(term("web", HOSTNAME))
    waiting = [pod("w0", cpu="1", port=80, affinity=apart), pod("w1", cpu="2", port=80, affinity=apart)]
    items = {"items": [node("a"), pod("q", "a", "1500m", app="db"), pod("r", "a", app="db", port=80)]}
    cluster = complete_cluster({"kind": "List", "apiVersion": "v1", **items})
    workload = Workload.from_kubernetes({"kind": "List", "apiVersion": "v1", "items": waiting}, "given")
    policy = k8slab.policy("kube-default")
    snapshot = policy.snapshot(*build_columns(cluster, workload))
    snapshot.evict(0)
    snapshot.evict(1)
    snapshot.assume(0, 0)
    before = snapshot.nodes.requested.copy()
    found = smallest_change_on(policy, snapshot, 1)
    (change,) = found.changes
    assert [item.kind for item in change.constraints] == [
        "host port",
        "request",
        "anti-affinity",
        "existing anti-affinity",
    ]
    assert change.cuts == {"cpu": 1000}
    assert change.constraints[-1].what.startswith("default/w0 to ")
    assert np.array_equal(before, snapshot.nodes.requested)
    assert len(snapshot.residents(0)) == 1


# -- Exhaustive search -----------------------------------------------------------------------

TERMS = st.lists(st.builds(term, st.sampled_from(APPS), st.sampled_from(KEYS)), max_size=1)


@st.composite
def random_nodes(draw: st.DrawFn) -> list[Json]:
    made = []
    for number in range(draw(st.integers(1, 4))):
        disk = draw(st.sampled_from(["", "ssd", "hdd"]))
        spec: Json = {"labels": {"disk": disk} if disk else {}}
        taints = draw(st.sampled_from([[], [], [GPU], [SPOT], [GPU, SPOT]]))
        if taints:
            spec["taints"] = taints
        if draw(st.integers(0, 9)) == 0:
            spec["unschedulable"] = True
        zone, cpu = draw(st.sampled_from(["", "z1", "z2", "z3"])), draw(st.sampled_from(["500m", "1", "2"]))
        made.append(node(f"n{number}", zone, cpu, draw(st.sampled_from([1, 3, 10])), **spec))
    return made


@st.composite
def random_bound_pods(draw: st.DrawFn, nodes: list[Json]) -> list[Json]:
    made = []
    for number in range(draw(st.integers(0, 5))):
        where = draw(st.sampled_from(nodes))["metadata"]["name"]
        terms = draw(TERMS)
        spec = {"affinity": far(*terms)} if terms else {}
        port, cpu = draw(st.sampled_from([0, 0, 80])), draw(st.sampled_from(["", "300m", "1"]))
        made.append(pod(f"e{number}", where, cpu, draw(st.sampled_from(APPS)), port, **spec))
    return made


@st.composite
def random_pending_pod(draw: st.DrawFn) -> Json:
    spec: Json = {"affinity": {}}
    if draw(st.integers(0, 2)) == 0:
        spec["nodeSelector"] = {"disk": "ssd"}
    if draw(st.integers(0, 2)) == 0:
        spec["affinity"] |= in_zone(*draw(st.sampled_from([["z1"], ["z1", "z2"], ["z9"]])))
    spec["affinity"] |= near(*draw(TERMS), *draw(TERMS)) if draw(st.booleans()) else {}
    spec["affinity"] |= far(*draw(TERMS)) if draw(st.booleans()) else {}
    policies = st.sampled_from(["Honor", "Ignore"])
    constraints = [
        spread(
            key,
            draw(st.sampled_from([1, 1, 2])),
            draw(st.sampled_from(["web", "web", "db"])),
            nodeAffinityPolicy=draw(policies),
            nodeTaintsPolicy=draw(policies),
            minDomains=draw(st.sampled_from([1, 1, 2, 3])),
        )
        for key in KEYS
        if draw(st.booleans())
    ]
    if constraints:
        spec["topologySpreadConstraints"] = constraints
    if draw(st.integers(0, 5)) == 0:
        spec["tolerations"] = [{"key": "dedicated", "operator": "Exists"}]
    if draw(st.integers(0, 7)) == 0:
        spec["schedulingGates"] = [{"name": "quota"}]
    if draw(st.integers(0, 7)) == 0:
        spec["nodeName"] = draw(st.sampled_from(["n0", "n9"]))
    cpu, port = draw(st.sampled_from(["", "400m", "1500m", "3"])), draw(st.sampled_from([0, 0, 80]))
    return pod("p", cpu=cpu, port=port, **spec)


@st.composite
def scenarios(draw: st.DrawFn) -> tuple[Json, Json]:
    nodes = draw(random_nodes())
    config = []
    if draw(st.integers(0, 5)) == 0:
        config.append({"name": "NodeAffinity", "args": {"addedAffinity": in_zone("z1", "z2")["nodeAffinity"]}})
    services = [service("web")] if draw(st.integers(0, 3)) == 0 else []
    if services:
        defaults = [{"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
        args = {"defaultingType": "List", "defaultConstraints": defaults}
        config.append({"name": "PodTopologySpread", "args": args})
    nominated = []
    if draw(st.integers(0, 3)) == 0:
        where, terms = draw(st.sampled_from(nodes))["metadata"]["name"], draw(TERMS)
        cpu, port = draw(st.sampled_from(["300m", "1"])), draw(st.sampled_from([0, 80]))
        spec = {"affinity": far(*terms)} if terms else {}
        nominated.append(pod("w", "", cpu, draw(st.sampled_from(APPS)), port, nominated=where, **spec))
    scenario = {
        "nodes": {"items": nodes},
        "pods": {"items": draw(random_bound_pods(nodes))},
        "services": {"items": services},
        "nominatedPods": {"items": nominated},
        "pluginConfig": config,
    }
    return scenario, draw(random_pending_pod())


def profile(config: list[Json]) -> Policy:
    policy = k8slab.policy("kube-default")
    plugins: dict[str, Any] = {}
    for entry in config:
        if entry["name"] == "NodeAffinity":
            rule = Requirement(ZONE, "In", ("z1", "z2"))
            plugins["NodeAffinity"] = NodeAffinity(added_required=(NodeTerm((rule,)),))
        else:
            plugins["PodTopologySpread"] = PodTopologySpread(defaults=(SpreadConstraint(ZONE, 1, True, None),))
    return replace(policy, filters=tuple(plugins.get(item.name, item) for item in policy.filters))


def reference_key(item: Constraint) -> tuple[Any, ...]:
    """Return the reference implementation's key for a constraint."""
    value = item.value
    if item.kind in ("taint", "node selector"):
        return (item.kind, *value)
    if item.kind == "host port":
        return item.kind, value.port
    if item.kind == "request":
        return item.kind, value
    if item.kind in ("spread", "default spread"):
        return item.kind, value.topology_key, value.max_skew
    names = {"affinity": "podAffinity", "anti-affinity": "podAntiAffinity", "existing anti-affinity": "existing"}
    if item.kind in names:
        return names[item.kind], value.selector[0].values[0], value.topology_key
    return ({"added node affinity": "added"}.get(item.kind, item.kind),)


@pytest.mark.long
@settings(max_examples=examples(60), suppress_health_check=[HealthCheck.too_slow])
@given(scenarios())
def test_result_matches_exhaustive_search(case: tuple[Json, Json]) -> None:
    scenario, asked = case
    kinds = ("nodes", "pods", "services", "nominatedPods")
    objects = [item for kind in kinds for item in scenario[kind]["items"]]
    found = find_changes(objects, asked, profile(scenario["pluginConfig"]))
    assert found.complete
    got = {frozenset(map(reference_key, change.constraints)): set(change.nodes) for change in found.changes}
    assert got == naive_smallest_changes(scenario, asked, MAX_CONSTRAINTS)


# -- large clusters ------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("spec", "size", "sets", "complete"), LARGE_CASES, ids=LARGE_IDS)
def test_smallest_changes_on_5000_nodes(spec: Json, size: int, sets: int, complete: bool) -> None:
    nodes, pods = large(spec)
    before = nodes.requested.copy()
    found = smallest_change(k8slab.policy("kube-default"), nodes, pods, 0)
    assert (found.size, len(found.changes), found.complete) == (size, sets, complete)
    assert np.array_equal(nodes.requested, before)
