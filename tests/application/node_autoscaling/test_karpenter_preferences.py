"""Karpenter's scheduling simulation with inter-pod constraints and preferences, by example and against a reference."""

from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab.application.node_autoscaling.feasibility import FeasibilityCache
from k8slab.application.node_autoscaling.karpenter.nodes import SortedNodeIndex
from k8slab.application.node_autoscaling.karpenter.pools import Offerings, PoolConfig
from k8slab.application.node_autoscaling.karpenter.simulation import ON_UPCOMING, SchedulingSimulator
from k8slab.application.node_autoscaling.node_provider import ManagedGroup
from k8slab.domain.cluster.columns import Codes, Taint, Toleration
from k8slab.domain.cluster.pod_spec import (
    HOSTNAME,
    ZONE,
    HostPort,
    NodeTerm,
    PodSpec,
    PodTerm,
    Requirement,
    SpreadConstraint,
)
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.domain.node_autoscaling.karpenter.preferences import RelaxationPolicy, relaxations
from k8slab.domain.node_autoscaling.node_template import NodeTemplate
from k8slab.policies import policy
from k8slab.policies.trials.inputs import filters_only
from k8slab.state import ClusterState
from tests.reference.naive_karpenter import MOVING, PENDING, PlacementConstraint, Problem, simulate_scheduling
from tests.support.strategies import examples

SLOW, SLOWLY = Taint("slow", effect="PreferNoSchedule"), Toleration("slow", "Exists")
KEYS = {"host": HOSTNAME, "zone": ZONE}
MANY = 99


def spec_of(app, rules, wishes):
    """Build the spec of a pod of `app` with these constraints and preferences."""

    def meant(app):
        return (Requirement("app", "In", (str(app),)),)

    def others(given, kind):
        return [
            (one.weight, PodTerm(KEYS[one.domain], meant(one.target), ("default",)))
            for one in given
            if one.kind == kind
        ]

    def even(given, *, hard):
        return [SpreadConstraint(KEYS[one.domain], 1, hard, meant(app)) for one in given if one.kind == "spread"]

    def zones(given):
        wanted = [one for one in given if one.kind == "node"]
        return [(one.weight, NodeTerm((Requirement(ZONE, "In", (str(one.target),)),))) for one in wanted]

    return PodSpec(
        node_required=tuple(term for _, term in zones(rules)) or None,
        affinity=tuple(term for _, term in others(rules, "near")),
        anti_affinity=tuple(term for _, term in others(rules, "far")),
        spread=(*even(rules, hard=True), *even(wishes, hard=False)),
        near_preferred=tuple(others(wishes, "near")),
        far_preferred=tuple(others(wishes, "far")),
        node_preferred=tuple(zones(wishes)),
    )


class FakeProvider:
    """The part of NodeProviderPort that the simulator uses. `coming` lists the options of upcoming nodes."""

    def __init__(self, problem, state, coming):
        self._state = state
        self._coming = np.bincount(coming, minlength=len(problem.allocatable)).astype(np.int64)
        self.groups = tuple(
            ManagedGroup(
                name, template(name, cores, zone, family, (SLOW,) if slow else ()), 0, MANY, float(price), name
            )
            for name, (cores,), zone, family, price, slow in zip(
                [f"option-{g}" for g in range(len(problem.allocatable))],
                problem.allocatable,
                problem.option_zone,
                problem.family,
                problem.price,
                problem.option_soft_tainted,
                strict=True,
            )
        )

    def group_of(self):
        return np.full(self._state.node_count, -1, dtype=np.int32)

    def upcoming(self):
        return self._coming


def template(name, cores, zone, family, taints):
    labels = {ZONE: str(zone), "family": str(family)}
    return NodeTemplate(name, np.array([cores, 0, MANY]), np.zeros(3, dtype=np.int64), labels, taints)


def make_simulator(problem, coming=(), *, wishes=True, compiled=True):
    """Build a SchedulingSimulator for the problem. Pod rows equal pod numbers."""
    simulator = make_simulator_parts(problem, coming, wishes=wishes)[-1]
    if not compiled:
        simulator._relational._compiled.run = lambda *_, **__: None
    return simulator


def make_simulator_parts(problem, coming=(), *, wishes=True):
    """Return the state, its FeasibilityCache and the SchedulingSimulator."""
    state, pods, nodes = ClusterState(), range(len(problem.pod_role)), range(problem.ready)
    held = [sum(problem.request[pod][0] for pod in pods if problem.current_node[pod] == node) for node in nodes]
    states = [NODE_STATES.index(NodeState.READY if problem.is_open[n] else NodeState.CORDONED) for n in nodes]
    names = [f"node-{n}" for n in nodes]
    state.add_nodes(
        names,
        np.array([[problem.free[n][0] + held[n], 0, MANY] for n in nodes]).reshape(-1, 3).T,
        states=states,
        labels={ZONE: Codes.of(str(problem.zone[n]) for n in nodes), HOSTNAME: Codes.of(names)},
        taints=Codes.of((SLOW,) if problem.soft_tainted[n] else () for n in nodes),
    )
    said = zip(problem.app, problem.required, problem.preferred, strict=True)
    state.add_pods(
        [f"pod-{pod}" for pod in pods],
        [[problem.request[pod][0], 0, 1] for pod in pods],
        labels={"app": Codes.of(map(str, problem.app))},
        specs=Codes.of(spec_of(*one) for one in said),
        tolerations=Codes.of((SLOWLY,) if easy else () for easy in problem.tolerates_soft_taint),
    )
    there = [pod for pod in pods if problem.current_node[pod] >= 0]
    state.bind(there, [problem.current_node[pod] for pod in there], force=True)
    provider, tries = FakeProvider(problem, state, list(coming)), filters_only(policy("kube-default"), scoring=False)
    templates = [group.template for group in provider.groups]
    relaxing = RelaxationPolicy.from_taints([one.taints for one in templates], preferences=wishes)
    fits = FeasibilityCache(tries, state, templates, provider.group_of, relaxation=relaxing)
    limits = np.array([[left, 0, MANY * MANY] for (left,) in problem.remaining])
    pools = [PoolConfig(str(k), limits[k], (), min_values={"family": n}) for k, n in enumerate(problem.min_families)]
    offerings = Offerings.from_provider(provider, problem.pool, pools=pools)
    np.add.at(limits[:, 0], offerings.pool, provider.upcoming() * offerings.capacity[:, 0])
    return (
        state,
        fits,
        SchedulingSimulator(
            state,
            provider,
            SortedNodeIndex(state, provider, fits),
            fits,
            pools,
            offerings,
            lambda: np.zeros(state.node_count, dtype=np.bool_),
            tries,
        ),
    )


def cluster(pods, options, nodes=(), coming=(), limits=(MANY, MANY), slow=((), ()), easy=(), min_sizes=(1, 1)):
    """Build a problem for the reference implementation.

    pods    : (cores, app, rules, preferences, node or -1)     nodes : (zone, cores, open)
    options : (zone, cores, price, pool)     coming : options of upcoming nodes     limits : cores of each pool
    slow    : nodes and pools with a PreferNoSchedule taint     easy : pods that tolerate it
    min_sizes : how many sizes of options a claim of each pool must keep
    """
    home, every = [pod[4] for pod in pods], [True] * (len(nodes) + len(coming))
    left = [size - sum(pod[0] for pod in pods if pod[4] == n) for n, (_, size, _) in enumerate(nodes)]
    asked = [options[g] for g in coming]
    remaining = [limit - sum(size for _, size, _, pool in asked if pool == k) for k, limit in enumerate(limits)]
    return Problem(
        pod_role=[MOVING if node >= 0 else PENDING for node in home],
        pod_class=list(range(len(pods))),
        request=[[pod[0]] for pod in pods],
        allowed=[every] * len(pods),
        free=[[size] for size in (*left, *(one[1] for one in asked))],
        is_open=[is_open for *_, is_open in nodes] + [True] * len(coming),
        ready=len(nodes),
        on_option=[[True] * len(options)] * len(pods),
        allocatable=[[one[1]] for one in options],
        capacity=[[one[1]] for one in options],
        pool=[one[3] for one in options],
        remaining=[[one] for one in remaining],
        app=[pod[1] for pod in pods],
        required=[pod[2] for pod in pods],
        preferred=[pod[3] for pod in pods],
        current_node=home,
        zone=[one[0] for one in (*nodes, *asked)],
        option_zone=[one[0] for one in options],
        price=[one[2] for one in options],
        soft_tainted=[*(n in slow[0] for n in range(len(nodes))), *(one[3] in slow[1] for one in asked)],
        option_soft_tainted=[one[3] in slow[1] for one in options],
        tolerates_soft_taint=[pod in easy for pod in range(len(pods))],
        family=[one[1] for one in options],
        min_families=list(min_sizes),
    )


@st.composite
def clusters(draw):
    """Draw a few pods of two apps, a few nodes in two zones, and the options of upcoming nodes."""
    about, cores, weight = st.integers(0, 1), st.integers(1, 4), st.integers(1, 3)
    options = draw(st.lists(st.tuples(about, cores, st.integers(1, 3), about), min_size=1, max_size=4))
    if draw(st.booleans()):
        options += [(1 - zone, *rest) for zone, *rest in options]
    nodes = draw(st.lists(st.tuples(about, cores, st.sampled_from([True, True, True, False])), max_size=3))
    coming = draw(st.lists(st.integers(0, len(options) - 1), max_size=1))
    rule = st.builds(
        PlacementConstraint,
        st.sampled_from(["near", "far", "spread"]),
        st.sampled_from(["host", "zone"]),
        about,
        weight,
    )
    wish = rule | st.builds(PlacementConstraint, st.just("node"), st.just("zone"), about, weight)
    zone = st.builds(PlacementConstraint, st.just("node"), st.just("zone"), about)
    rules = st.builds(list.__add__, st.lists(rule, max_size=1), st.lists(zone, max_size=2))
    wishes, home = st.lists(wish, max_size=4), st.integers(-1, len(nodes) - 1)
    pod = st.tuples(st.integers(1, 3), about, rules, wishes, home)
    limits = draw(st.sampled_from([(6, MANY), (MANY, MANY)]))
    slow, easy = (draw(st.sets(about)), draw(st.sets(about))), draw(st.sets(st.integers(0, 5)))
    pods = draw(st.lists(pod, min_size=1, max_size=6))
    min_sizes = draw(st.sampled_from([(1, 1), (1, 1), (2, 1)]))
    return cluster(pods, options, nodes, coming, limits, slow, easy, min_sizes), coming


def as_reference_result(trial):
    """Convert a result to the reference's format, which does not distinguish upcoming nodes."""
    if trial is None:
        return None
    where = dict(zip(trial.pods.tolist(), trial.node.tolist(), strict=True))
    claims = [(np.flatnonzero(one.options).tolist(), sorted(one.pods.tolist())) for one in trial.claims]
    return {pod: node for pod, node in where.items() if node >= 0 or node == ON_UPCOMING}, claims


def expected(problem, queue, **how):
    found = simulate_scheduling(problem, sorted(queue, key=lambda pod: (-problem.request[pod][0], pod)), **how)
    if isinstance(found, str):
        return None
    where = {pod: node if node < problem.ready else ON_UPCOMING for pod, node in found[0].items()}
    return where, [(claim.options, sorted(claim.pods)) for claim in found[1]]


@pytest.mark.long
@pytest.mark.compiled
@settings(max_examples=examples(100), deadline=None)
@given(clusters(), st.sampled_from([True, True, False]), st.booleans())
def test_placement_with_preferences_matches_reference(case, heeded, compiled):
    problem, coming = case
    trials = make_simulator(problem, coming, wishes=heeded, compiled=compiled)
    problem = problem if heeded else replace(problem, preferred=[[] for _ in problem.preferred])
    usable = np.ones(len(problem.allocatable), dtype=np.bool_)
    waiting = np.flatnonzero(np.array(problem.current_node) < 0)
    if len(waiting):
        duty = np.array(problem.pod_role, dtype=np.int8)[waiting]
        found = trials.place(trials.build_input(waiting, duty, usable))
        assert as_reference_result(found) == expected(problem, waiting.tolist())
    pods = np.arange(len(problem.current_node))
    scene = trials.build_input(pods, np.array(problem.pod_role, dtype=np.int8), usable)
    for node in range(problem.ready):
        queue = [pod for pod in pods.tolist() if problem.current_node[pod] in (-1, node)]
        found = trials.simulate_removal(scene, np.array([node]), scene.queue(np.array(queue, dtype=np.int64)))
        assert as_reference_result(found) == expected(problem, queue, closed=(node,), strict=True, max_claims=1)


# -- examples -------------------------------------------------------------------------------------


def placed(*pods, options, free=3, slow=((), ()), wishes=True, compiled=True):
    """Return each pod's node number, the possible zones of its new node, or None.

    Node 0 in zone 0 has a pod of app 0 and `free` cores. Node 1 in zone 1 is full with app 1.
    """
    there = [(1, 0, [], [], 0), (4, 1, [], [], 1)]
    problem = cluster([*there, *pods], options, [(0, 1 + free, True), (1, 4, True)], slow=slow)
    waiting = np.arange(len(there), len(there) + len(pods))
    trials, duty = make_simulator(problem, wishes=wishes, compiled=compiled), np.full(len(pods), PENDING, dtype=np.int8)
    found = trials.place(trials.build_input(waiting, duty, np.ones(len(options), dtype=np.bool_)))
    where = {pod: node for pod, node in zip(found.pods.tolist(), found.node.tolist(), strict=True) if node >= 0}
    for claim in found.claims:
        where |= {pod: {options[g][0] for g in np.flatnonzero(claim.options)} for pod in claim.pods.tolist()}
    return [where.get(pod) for pod in waiting.tolist()]


@pytest.mark.parametrize(
    ("wish", "zones"),
    [
        (PlacementConstraint("near", "zone", 1), {1}),
        (PlacementConstraint("far", "host", 0), {0, 1}),
        (PlacementConstraint("far", "zone", 0), {1}),
        (PlacementConstraint("node", "zone", 1), {1}),
        (PlacementConstraint("spread", "host"), {0, 1}),
        (PlacementConstraint("spread", "zone"), {1}),
    ],
)
def test_preference_launches_node_or_is_relaxed(wish, zones):
    both, too_small = [(0, 8, 1, 0), (1, 8, 2, 0)], [(1, 0, 1, 0)]
    assert placed((1, 0, [], [], -1), options=both) == [0]
    assert placed((1, 0, [], [wish], -1), options=both) == [zones]
    assert placed((1, 0, [], [wish], -1), options=too_small) == [0]


def pending(app, *rules):
    return 1, app, [PlacementConstraint(*rule) for rule in rules], [], -1


IN_ZONE_1, SPREAD, HOST_SPREAD = ("node", "zone", 1), ("spread", "zone"), ("spread", "host")
OPEN_ZONE_CASES = {
    "a later pod fixes the zone": ([pending(2, HOST_SPREAD), pending(3, IN_ZONE_1)], [{1}, {1}]),
    "hostname rules leave it open": ([pending(2, HOST_SPREAD)], [{0, 1}]),
    "spread takes the first of equal zones": ([pending(2, SPREAD), pending(2, SPREAD)], [{0}, {1}]),
    "an open zone counts as none for spread": ([pending(2), pending(2, SPREAD)], [{0}, {0}]),
    "a fixed zone counts for spread": ([pending(2, ("node", "zone", 0)), pending(2, SPREAD)], [{0}, {1}]),
    "an open zone counts as all for anti-affinity": ([pending(2, ("far", "zone", 2))] * 2, [{0, 1}, None]),
    "also after it is fixed": ([pending(2), pending(3, IN_ZONE_1), pending(4, ("far", "zone", 2))], [{1}, {1}, None]),
    "an open zone counts as none for affinity": ([pending(2), pending(3, ("near", "zone", 2))], [{0, 1}, None]),
    "a fixed zone counts for affinity": ([pending(2, IN_ZONE_1), pending(3, ("near", "zone", 2))], [{1}, {1}]),
    "the first self-affine pod fixes the zone": ([pending(2, ("near", "zone", 2))] * 2, [{0}, {0}]),
    "the host counts in each open zone": (
        [pending(2), pending(3, IN_ZONE_1, ("near", "host", 2)), pending(4, ("far", "host", 2))],
        [{1}, {1}, {0, 1}],
    ),
}


@pytest.mark.parametrize("compiled", [True, False])
@pytest.mark.parametrize("case", OPEN_ZONE_CASES)
def test_zone_of_a_claim_stays_open_until_a_pod_needs_one(case, compiled):
    pods, zones = OPEN_ZONE_CASES[case]
    assert placed(*pods, options=[(0, 8, 1, 0), (1, 8, 1, 0)], free=0, compiled=compiled) == zones


@pytest.mark.parametrize("compiled", [True, False])
def test_affinity_keeps_all_zones_that_have_a_match(compiled):
    pods = [(4, 1, [PlacementConstraint("node", "zone", 0)], [], -1), pending(2, ("near", "zone", 1))]
    assert placed(*pods, options=[(0, 4, 1, 0), (1, 4, 1, 0)], free=0, compiled=compiled) == [{0}, {0, 1}]


@pytest.mark.parametrize("compiled", [True, False])
def test_open_zone_keeps_pods_with_anti_affinity_off_existing_nodes(compiled):
    large, small = (4, 2, [], [], -1), pending(3, ("far", "zone", 2))
    assert placed(large, small, options=[(0, 4, 1, 0), (1, 4, 1, 0)], compiled=compiled) == [{0, 1}, None]
    assert placed(large, small, options=[(1, 4, 1, 0)], compiled=compiled) == [{1}, 0]


@pytest.mark.parametrize(
    ("rules", "compiled"), [([], True), ([("far", "host", 9)], True), ([("far", "host", 9)], False)]
)
@pytest.mark.parametrize(("min_sizes", "pods_per_claim"), [(1, [5]), (2, [4, 1]), (3, [2, 2, 1]), (4, [])])
def test_pod_joins_a_claim_only_if_enough_values_remain(rules, compiled, min_sizes, pods_per_claim):
    options = [(zone, cores, cores, 0) for cores in (2, 4, 8) for zone in (0, 1)]
    trials = make_simulator(cluster([pending(0, *rules)] * 5, options, min_sizes=(min_sizes, 1)), compiled=compiled)
    found = trials.place(
        trials.build_input(np.arange(5), np.full(5, PENDING, dtype=np.int8), np.ones(6, dtype=np.bool_))
    )
    assert [len(claim.pods) for claim in found.claims] == pods_per_claim


def test_pod_relaxes_preferences_before_next_pod_is_placed():
    picky, easy = (2, 0, [], [PlacementConstraint("node", "zone", 1)], -1), (1, 0, [], [], -1)
    assert placed(picky, easy, options=[(0, 0, 1, 0)], free=2) == [0, None]


def test_requeued_pod_gets_its_preferences_back():
    wish, rule = PlacementConstraint("node", "zone", 1), PlacementConstraint("near", "host", 2)
    large, small, picky = (3, 0, [rule], [wish], -1), (1, 2, [], [], -1), (1, 2, [], [wish], -1)
    assert placed(large, small, picky, options=[(1, 8, 1, 0)], free=8) == [{1}, 0, {1}]


@pytest.mark.parametrize("heeded", [True, False])
def test_first_satisfiable_required_node_term_is_used(heeded):
    here, there, nowhere = (PlacementConstraint("node", "zone", zone) for zone in (0, 1, 2))
    both = [(0, 8, 1, 0), (1, 8, 2, 0)]
    for terms, where in [((there, here), {1}), ((here, there), 0), ((nowhere, there, here), {1}), ((nowhere, here), 0)]:
        assert placed((1, 0, list(terms), [], -1), options=both, wishes=heeded) == [where]


def test_required_node_term_is_relaxed_before_preferences():
    terms, wish = (
        [PlacementConstraint("node", "zone", 0), PlacementConstraint("node", "zone", 1)],
        PlacementConstraint("near", "zone", 1),
    )
    assert placed((1, 0, terms, [wish], -1), options=[(0, 8, 1, 0), (1, 8, 2, 0)]) == [{1}]
    assert placed((1, 0, terms, [wish], -1), options=[(0, 8, 1, 0)]) == [None]


def test_relaxed_spread_constraint_is_swapped_with_last():
    zone, rack, row = (SpreadConstraint(key, 1, hard=False, selector=()) for key in ("zone", "rack", "row"))
    hard = replace(zone, hard=True)
    steps = relaxations(PodSpec(spread=(hard, zone, rack, row)), RelaxationPolicy(preferences=True, taints=False))
    left = [[one.topology_key for one in step.specs[0].spread[1:] if one.hard] for step in steps]
    assert left == [["zone", "rack", "row"], ["rack", "row"], ["rack"], []]


@pytest.mark.long
@pytest.mark.parametrize("heeded", [True, False])
def test_prefer_no_schedule_taint_is_tolerated_last(heeded):
    pod, first, second = (1, 0, [], [], -1), (0, 8, 1, 0), (1, 8, 2, 1)
    assert placed(pod, options=[first, second], free=0, slow=([], [0]), wishes=heeded) == [{1}]
    assert placed(pod, options=[first], free=0, slow=([], [0]), wishes=heeded) == [{0}]
    # The same applies to existing nodes.
    assert placed(pod, options=[first, second], slow=([0], [0]), wishes=heeded) == [{1}]
    assert placed(pod, options=[first], slow=([0], [0]), wishes=heeded) == [0]
    # Other preferences are relaxed first.
    picky = (1, 0, [], [PlacementConstraint("node", "zone", 0)], -1)
    assert placed(picky, options=[first, second], slow=([0], [0]), wishes=heeded) == [{1}]


def test_prefer_no_schedule_is_not_tolerated_unless_a_pool_has_it():
    pod, new, small = (1, 0, [], [], -1), [(1, 8, 1, 0)], [(1, 0, 1, 0)]
    assert placed(pod, options=new) == [0]
    assert placed(pod, options=new, slow=([0], [])) == [{1}]
    assert placed(pod, options=small, slow=([0], [])) == [None]


def test_node_is_avoided_after_prefer_no_schedule_taint_is_added():
    problem = cluster([(1, 0, [], [], -1)], [(0, 4, 1, 0), (0, 4, 1, 1)], [(0, 4, True)], slow=([], [0]), easy=[0])
    state, fits, trials = make_simulator_parts(problem)

    def found():
        scene = trials.build_input(np.array([0]), np.full(1, PENDING, dtype=np.int8), np.ones(2, dtype=np.bool_))
        return as_reference_result(trials.place(scene))

    assert found() == ({0: 0}, [])
    state.update_node(0, taints=(Taint("old", effect="PreferNoSchedule"),))
    fits.apply_events(state.record(state.version - 1))
    assert found() == ({}, [([0], [0])])


def test_pod_with_affinity_is_retried_after_its_target_is_placed():
    large, small = (3, 0, [PlacementConstraint("near", "host", 2)], [], -1), (1, 2, [], [], -1)
    assert placed(large, small, options=[(0, 0, 1, 0)], free=4) == [0, 0]


def test_removal_simulation_respects_host_ports(monkeypatch):
    pods, nodes = [(1, 0, [], [], 0), (1, 1, [], [], 1)], [(0, 4, True), (0, 4, True)]
    problem, said = cluster(pods, [(0, 4, 1, 0)], nodes), spec_of

    def without_the_first(**told):
        monkeypatch.setitem(globals(), "spec_of", lambda *given: replace(said(*given), **told))
        trials = make_simulator(problem)
        scene = trials.build_input(np.arange(2), np.full(2, MOVING, dtype=np.int8), np.ones(1, dtype=np.bool_))
        # Run twice to check that a simulation leaves no state behind.
        found = [as_reference_result(trials.simulate_removal(scene, np.array([0]), np.array([0]))) for _ in range(2)]
        assert found[0] == found[1]
        return found[0]

    wish = ((1, PodTerm(ZONE, (Requirement("app", "In", ("9",)),), ("default",))),)
    assert without_the_first(far_preferred=wish) == ({0: 1}, [])
    assert without_the_first(ports=(HostPort(80),)) == ({}, [([0], [0])])
