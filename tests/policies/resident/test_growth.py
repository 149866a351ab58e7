"""How the resident tables grow, and when they do not apply."""

from dataclasses import replace

import numpy as np
import pytest

from k8slab.domain.cluster.pod_spec import HOSTNAME, PLAIN, ZONE, HostPort, Requirement
from k8slab.policies import plugins
from k8slab.policies.resident import static_rows, topology
from k8slab.policies.resident.cache import TableCache, has_kernels
from k8slab.policies.resident.layouts import LayoutRule, Layouts, with_spare
from k8slab.policies.resident.pod_groups import Carrying, PodGroups, Selected, SelectorClass, _rarest_labels
from k8slab.policies.resident.tables import ResidentTables
from k8slab.policies.trials.inputs import filters_only
from tests.support.scheduling.small_states import WEB, add_pod, spread, state_of, term
from tests.support.scheduling.trials import DEFAULT


def tables_of(state, policy=DEFAULT):
    return ResidentTables(policy, state, ("app",))


def prepare(tables, state, *rows):
    pods = state.pod_columns(np.array(rows))
    return tables.prepare(tables.find_classes(pods), pods)


class OtherImageLocality(plugins.ImageLocality):
    """A plugin that no kernel knows."""


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, True),
        ({"scores": ((OtherImageLocality(), 1),)}, False),
        ({"scores": ((plugins.ImageLocality(), 1), (plugins.TaintToleration(), 1.5))}, False),
        ({"scores": ((plugins.ImageLocality(), 1), (plugins.ImageLocality(), 2))}, False),
        ({"filters": (plugins.NodeResourcesFit(), plugins.NodePorts(), plugins.NodePorts())}, False),
        ({"filters": (plugins.NodePorts(),)}, False),
    ],
)
def test_kernels_need_a_fit_check_distinct_plugins_and_whole_weights(fields, expected):
    assert has_kernels(replace(DEFAULT, **fields)) == expected


def test_tables_start_again_only_for_a_new_label_key():
    state = state_of("x")
    cache = TableCache(DEFAULT, state)
    lent = []
    for selector in (WEB, WEB, (Requirement("tier", "Exists"),)):
        add_pod(state, anti_affinity=(term(selector=selector),))
        with cache.current(state.node_columns()) as tables:
            lent.append(tables)
    assert lent[0] is lent[1] is not lent[2]


def test_capacities_leave_room_to_grow():
    assert [with_spare(count) for count in (0, 3, 4, 100)] == [4, 7, 9, 129]
    state = state_of("x" * 16)
    tables = tables_of(state)
    tables._make_room_for_nodes(22)
    assert len(tables.arrays().present) == 16 + 2 + 4
    tables._make_room_for_nodes(23)
    assert len(tables.arrays().present) == 23 + 2 + 4


def test_all_arrays_of_the_classes_grow_alike():
    state = state_of("x")
    rows = [add_pod(state, cpu=cpu) for cpu in range(1, 21)]
    tables = tables_of(state)
    for number, row in enumerate(rows):
        assert tables.classes_of(np.array([row])).tolist() == [number]
        arrays = tables.arrays()
        assert arrays.classes.key.shape[1] == arrays.classes.amount.shape[2] == len(arrays.shape) > number


def test_shape_depends_on_requests_node_rules_and_the_first_hard_spread_key():
    state = state_of("x")
    specs = [
        {},
        {"app": "db", "spread": (spread(hard=False),)},
        {"cpu": 1},
        {"node_selector": ((ZONE, "x"),)},
        {"spread": (spread(),)},
        {"spread": (spread(), spread(HOSTNAME))},
        {"spread": (spread(HOSTNAME),)},
    ]
    rows = np.array([add_pod(state, **spec) for spec in specs])
    tables = tables_of(state)
    classes = [tables.classes_of(rows[index : index + 1])[0] for index in range(len(rows))]
    assert tables.arrays().shape[classes].tolist() == [0, 0, 1, 2, 3, 3, 4]


@pytest.mark.parametrize(("scoring", "limit"), [(True, 2**53 // 200), (False, 2**51)])
def test_amounts_are_exact_below_a_limit_in_units_of_their_common_power_of_two(scoring, limit):
    found = []
    for unit, amount in [(1, limit - 1), (1, limit), (4, limit - 1), (4, limit)]:
        tables = tables_of(state_of("x"), filters_only(DEFAULT, scoring=scoring))
        tables._check_exact(np.array([[unit, unit * amount], [0, 0], [0, 0]]))
        tables._check_exact(np.zeros((3, 1), dtype=np.int64))
        found.append(tables.is_exact)
    assert found == [True, False, True, False]


def test_old_counters_are_dropped_before_a_pod_is_declined(monkeypatch):
    state = state_of("x")
    first, second = (add_pod(state, ports=(HostPort(port),)) for port in (80, 81))
    tables = tables_of(state)
    monkeypatch.setattr(topology, "MAX_COUNTS", with_spare(1))
    assert [prepare(tables, state, *rows) for rows in ([first], [second], [first, second])] == [True, True, False]


@pytest.mark.parametrize(("excess", "rows"), [(0, 2), (1, 1)])
def test_static_rows_are_dropped_beyond_their_memory_limit(excess, rows, monkeypatch):
    state = state_of("x")
    first, second = (add_pod(state, node_selector=((ZONE, zone),)) for zone in "xy")
    tables = tables_of(state)
    prepare(tables, state, first)
    monkeypatch.setattr(static_rows, "STATIC_TABLE_BYTES", 5 * (1 + 3 * 8) - excess)
    prepare(tables, state, second)
    assert len(tables.arrays().allowed) == rows


def test_slot_of_an_empty_domain_is_used_again():
    nodes = state_of(["x", "y", "x", None]).node_columns()
    layouts = Layouts(5)
    assert [layouts.number(rule, nodes) for rule in (LayoutRule(ZONE), LayoutRule(ZONE, (ZONE,)))] == [0, 1]
    assert layouts.slots.tolist() == [[1, 2, 1, 3, 0], [1, 2, 1, 0, 0]]
    assert layouts.members.tolist() == [[0, 2, 1, 1, 0, 0], [1, 2, 1, 0, 0, 0]]
    layouts.clear_node(0)
    layouts.clear_node(1)
    layouts.set_node(4, state_of("z").node_columns(), 0, np.array([True, False]))
    assert (layouts.slots.tolist(), layouts.total_capacity) == ([[0, 0, 1, 3, 2], [0, 0, 1, 0, 0]], 5)


def test_selector_is_listed_under_its_least_used_values():
    selector = *WEB, Requirement("tier", "In", ("a", "b")), Requirement("team", "NotIn", ("c",))
    listed = {("app", "web"): [0, 1, 2], ("tier", "a"): [0, 1]}
    assert _rarest_labels(selector, listed) == {("tier", "a"), ("tier", "b")}
    assert _rarest_labels(selector[2:], listed) is None


@pytest.mark.parametrize("selector", [WEB, (Requirement("app", "NotIn", ("db",)),)])
@pytest.mark.parametrize(("with_terminating", "members"), [(True, [0, 1, 3, 4]), (False, [0, 3])])
def test_group_has_the_classes_from_before_and_after_its_first_use(selector, with_terminating, members):
    groups, group = PodGroups(), Selected(selector, with_terminating)
    for _ in range(2):
        for app, is_terminating in [("web", False), ("web", True), ("db", False)]:
            groups.add_class(SelectorClass(PLAIN, (), (("app", app),), is_terminating))
        found = groups.members(group)
    assert found == dict.fromkeys(members, 1)
    assert groups.members(Selected(None)) == {}


def test_repeated_term_counts_twice():
    groups = PodGroups()
    added = SelectorClass(replace(PLAIN, near_preferred=((7, term()),) * 2), (), (("app", "web"),), False)
    assert groups.add_class(added) == {Carrying(("preferred affinity", 7, term())): 2}
    assert (groups.terms_selecting(0), groups.carried) == ([("preferred affinity", 7, term())], 1)


def test_counters_lie_side_by_side_and_keep_their_counts_as_they_grow():
    state = state_of("xy")
    add_pod(state, 1, ports=(HostPort(80), HostPort(81)))
    pending = add_pod(state, ports=(HostPort(80), HostPort(81)))
    tables = tables_of(state, filters_only(DEFAULT, scoring=False))
    prepare(tables, state, pending)
    assert tables.arrays().inter_pod.counter.tolist() == [[0, 0, 5], [0, 6, 5]]
    assert (np.flatnonzero(tables.arrays().counts).tolist(), len(tables.arrays().counts)) == ([2, 8], with_spare(12))
    assert tables._topology.allocate() is None
    state.add_nodes(list("cdef"), np.ones((3, 4), dtype=np.int64))
    tables.sync(state.node_columns())
    tables._topology._total_capacity = 0
    assert tables._topology.allocate() is None
    assert tables.arrays().inter_pod.counter.tolist() == [[0, 0, 11], [0, 12, 11]]
    assert np.flatnonzero(tables.arrays().counts).tolist() == [2, 14]
    logs = tables.arrays().inter_pod[3]
    assert logs == pytest.approx(np.log(2 + np.arange(13)))
    assert tables.arrays().inter_pod[3] is logs


def test_only_a_new_term_or_port_makes_classes_be_encoded_again():
    nodes, known = state_of("x").node_columns(), topology.Topology(DEFAULT, 1)
    work = []
    for app, spec in [("a", PLAIN), ("b", PLAIN), ("c", replace(PLAIN, ports=(HostPort(80),)))]:
        known.class_number(SelectorClass(spec, (), (("app", app),), False))
        work.append(known.encode([0], nodes))
    assert work == [True, False, True]


def test_replaced_rows_are_dropped_only_when_the_list_is_full():
    lists = topology._Lists()
    lists.put(0, 0, [(1,)])
    rows = lists.rows
    lists.put(1, 0, [(2,)])
    lists.put(0, 0, [(3,)])
    assert (lists.rows is rows, rows[:, 0].tolist()) == (True, [1, 2, 3])
    lists.put(2, 0, [(4,)])
    assert (lists.rows[:, 0].tolist(), lists.start[:3].tolist()) == ([3, 2, 4, 0, 0, 0, 0], [[0, 1], [1, 2], [2, 3]])
    widths = []
    for classes in (1, 2, 3, 20):
        lists.make_room(classes)
        widths.append(lists.start.shape[1])
    assert widths == [2, 4, 8, 40]


def test_tables_follow_the_first_pod_too():
    state = state_of("x")
    first, second = (add_pod(state, ports=(HostPort(80),)) for _ in range(2))
    tables = tables_of(state, filters_only(DEFAULT, scoring=False))
    prepare(tables, state, second)
    state.bind(first, 0)
    tables.sync(state.node_columns())
    assert tables.arrays().totals[0] == 1
