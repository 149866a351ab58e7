"""The indexes between labels and selectors, and the counters, against direct evaluation."""

from dataclasses import replace

import numpy as np
import pytest

from k8slab.application.disruption.budgets import Budget, DisruptionBudgets
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import Requirement
from k8slab.domain.cluster.selectors import NAMESPACE, SelectorIndex, selects
from k8slab.domain.disruption.budgets import BudgetSpec
from k8slab.policies.selection.classes import RowsByCode, SelectorClasses, number_distinct_rows
from k8slab.policies.selection.counters import ClassPlacements, DomainCounter, Layout
from k8slab.state import ClusterState

KEYS, VALUES = ("app", "tier", NAMESPACE), ("a", "b", "c", "")
SEEDS = range(5)


def random_selector(rng):
    def rule():
        operator = str(rng.choice(["In", "In", "NotIn", "Exists", "DoesNotExist"]))
        values = rng.choice([*VALUES, "unused"], rng.integers(4)).tolist() if "In" in operator else ()
        return Requirement(str(rng.choice([*KEYS, "absent"])), operator, tuple(values))

    return None if rng.random() < 0.1 else tuple(rule() for _ in range(rng.integers(4)))


def random_labels(rng):
    return {key: str(rng.choice(VALUES)) for key in KEYS if rng.random() < 0.8}


@pytest.mark.parametrize("seed", SEEDS)
def test_indexes_find_exactly_the_matches(seed):
    rng = np.random.default_rng(seed)
    selectors, labels = [random_selector(rng) for _ in range(60)], [random_labels(rng) for _ in range(40)]
    expected = np.array([[selects(selector, each) for each in labels] for selector in selectors])
    index = SelectorIndex(selectors)
    assert [index.matching(each) for each in labels] == [np.flatnonzero(column).tolist() for column in expected.T]

    state = ClusterState()
    pods = state.pod_columns(state.add_pods([f"p{row}" for row in range(40)], [[1, 1, 1]] * 40))
    columns = {key: Codes.of(each.get(key) for each in labels) for key in KEYS}
    pods = replace(pods, namespaces=columns.pop(NAMESPACE), labels=columns)
    classes, class_of = SelectorClasses.from_pods([pods], {"app", "tier", "absent"})
    assert [classes.labels_of(class_id) for class_id in class_of] == labels
    for selector, matches in zip(selectors, expected, strict=True):
        assert sorted(classes.selected(selector)) == np.unique(class_of[matches]).tolist()


@pytest.mark.parametrize("seed", SEEDS)
def test_budgets_cover_their_pods_whether_these_come_singly_or_together(seed):
    rng, state = np.random.default_rng(seed), ClusterState()
    selectors = [
        selector and tuple(rule for rule in selector if rule.key != NAMESPACE)
        for selector in (random_selector(rng) for _ in range(10))
    ]
    listed = [Budget(f"b{k}", BudgetSpec(), "ab"[k % 2], selector) for k, selector in enumerate(selectors)]
    singly, together = DisruptionBudgets(state, listed), DisruptionBudgets(state, listed)
    for row in range(30):
        labels = {key: Codes.of([value]) for key, value in random_labels(rng).items() if key != NAMESPACE}
        singly.protects(state.add_pods([f"p{row}"], [[1, 1, 1]], namespaces=Codes.of(["ab"[row % 2]]), labels=labels))
    pods = state.pod_columns(np.arange(30))
    for number, budget in enumerate(listed):
        expected = [row for row in range(number % 2, 30, 2) if selects(budget.selector, pods.labels_of(row))]
        assert singly.members(number).tolist() == together.members(number).tolist() == expected


@pytest.mark.parametrize("largest", [2, 2**30, 2**62])
def test_distinct_rows_are_numbered_in_sorted_order(largest):
    rng = np.random.default_rng(0)
    rows = rng.choice([-largest, -1, 0, 1, largest - 1], (12, 6))[rng.integers(12, size=50)]
    _, first, number = np.unique(rows, axis=0, return_index=True, return_inverse=True)
    assert [part.tolist() for part in number_distinct_rows(list(rows.T))] == [number.ravel().tolist(), first.tolist()]


@pytest.mark.parametrize("seed", SEEDS)
def test_counts_do_not_depend_on_when_they_are_first_read(seed):
    rng = np.random.default_rng(seed)
    layout, gain, trial_gain = Layout(rng.integers(-1, 3, 8), 3), {0: 1, 2: 2}, {0: 1, 1: 1, 2: 2}
    class_ids, nodes = rng.integers(4, size=10), rng.integers(8, size=10)
    placements = ClassPlacements(RowsByCode(class_ids, 4, nodes))
    moves = [(class_id, node, 1, True) for class_id, node in zip(class_ids, nodes, strict=True)]
    counters = []
    for _ in range(20):
        counters.append(DomainCounter(placements, layout, gain, trial_gain))
        expected = np.zeros(4, dtype=np.int64)
        for class_id, node, sign, permanent in moves:
            expected[layout.slot[node]] += sign * (gain if permanent else trial_gain).get(class_id, 0)
        assert all(counter.counts.tolist() == [0, *expected[1:]] for counter in counters)
        class_ids, nodes = rng.integers(4, size=3), rng.integers(8, size=3)
        if rng.random() < 0.3:
            placements.add_all(class_ids, nodes)
            moves += [(class_id, node, 1, True) for class_id, node in zip(class_ids, nodes, strict=True)]
        else:
            moves.append((int(class_ids[0]), int(nodes[0]), int(rng.choice([-1, 1])), bool(rng.integers(2))))
            placements.move(*moves[-1])


def test_compact_keeps_the_rows_and_drops_unused_values():
    column = Codes.of([*range(100), None]).take(np.array([70, 100, 3, 70])).compact()
    assert ([column[row] for row in range(4)], column.values) == ([70, None, 3, 70], (3, 70))
