"""The sizes of ReplicaSets and the progress of a rollout, one step at a time."""

from dataclasses import replace

import numpy as np
import pytest

from k8slab.application.workloads import rollouts
from k8slab.application.workloads.deployments import rolling_step, scaled
from k8slab.application.workloads.rollouts import HELD, PROGRESSING, Rollout, RolloutStatus
from k8slab.application.workloads.spec import Strategy, WorkloadSpec
from k8slab.domain.cluster.columns import NEVER

WEB = WorkloadSpec("web", "Deployment", np.array([1]), strategy=Strategy(max_surge=3))
STATUS = RolloutStatus(PROGRESSING, "2", updated=2, old=2, running_old=2, ready=3, available=3, min_ready=3)
UNDER_WAY = Rollout((), (2, 2), counts=(2, -2, 3, 3))


@pytest.mark.parametrize(
    ("sizes", "available", "expected"),
    [
        ([10, 3], [10, 1], [7, 3]),
        ([8, 5], [8, 0], [8, 5]),
        # Of two pods that may go, the unavailable one is the first.
        ([5, 5, 3], [5, 4, 0], [4, 4, 3]),
        ([5, 5, 3], [5, 0, 0], [5, 3, 3]),
    ],
)
def test_old_sets_shrink_while_eight_of_ten_pods_remain(sizes, available, expected):
    assert rolling_step(sizes, available, 10, Strategy(max_surge=3, max_unavailable=2)) == expected


@pytest.mark.parametrize(
    ("sizes", "allowed_before", "replicas", "expected"),
    [
        ((6, 3, 1), 10, 19, [12, 6, 2]),
        ((6, 3, 1), 0, 19, [12, 6, 2]),
        # 4.2, 2.1 and 0.7 are rounded.
        ((6, 3, 1), 10, 6, [4, 2, 1]),
        # Each set would get 4.5 or 1.5. The newest grows first, and the oldest gives what is still too much.
        ((3, 3), 6, 8, [4, 5]),
        ((3, 3), 6, 2, [1, 2]),
        # The sets were below their limit, so 6 and 2 leave 8 to the largest.
        ((3, 1), 8, 15, [14, 2]),
        ((6, 3, 1), 5, 12, [9, 3, 1]),
        ((6, 4), 20, 7, [4, 4]),
        ((4, 0), 5, 7, [7, 0]),
        ((3, 3), 6, 0, [0, 0]),
    ],
)
def test_sets_are_scaled_in_proportion(sizes, allowed_before, replicas, expected):
    rollout = Rollout((), sizes, 1, allowed_before)
    assert scaled(rollout, [0] * len(sizes), replicas, Strategy(max_surge=1)) == expected


@pytest.mark.parametrize(("available", "expected"), [(4, [0, 4]), (3, [1, 4])])
def test_saturated_set_ends_the_old_ones(available, expected):
    assert scaled(Rollout((), (1, 4), 4, 5), [1, available], 4, Strategy(max_surge=1)) == expected


def test_rollout_starts_from_the_sizes_of_an_unfinished_one():
    second, third = (replace(WEB, revision=name) for name in "23")
    first = rollouts.start(None, WEB, second, 10, 0)
    assert (first.sizes, first.max_replicas, first.number) == ((10, 0), 13, 2)
    halfway = replace(first, sizes=(6, 7))
    following = rollouts.start(halfway, second, third, 10, 0)
    assert (following.sizes, following.number) == ((6, 7, 0), 3)
    assert rollouts.start(replace(halfway, finished_ns=5), second, third, 10, 0).sizes == (0, 10, 0)
    assert [rollouts.is_draft(first, spec) for spec in (second, third)] == [False, True]


@pytest.mark.parametrize(
    ("rollout", "changes", "paused", "progress_ns"),
    [
        (UNDER_WAY, {}, False, 0),
        (UNDER_WAY, {"ready": 2}, False, 0),
        (UNDER_WAY, {"ready": 2, "running_old": 1}, False, 7),
        (UNDER_WAY, {"ready": 2, "state": HELD}, False, 7),
        (UNDER_WAY, {"ready": 2}, True, 7),
        (Rollout((), (2, 2)), {}, False, 7),
    ],
)
def test_progress_is_a_better_count_or_a_deliberate_wait(rollout, changes, paused, progress_ns):
    result = rollouts.with_progress(rollout, STATUS._replace(**changes), 4, Strategy(paused=paused), 7)
    assert result.progress_ns == progress_ns


@pytest.mark.parametrize(
    ("sizes", "old", "available", "paused", "finished_ns"),
    [
        ((0, 0, 4), 0, 4, False, 7),
        ((0, 1, 4), 0, 4, False, NEVER),
        ((0, 0, 4), 1, 4, False, NEVER),
        ((0, 0, 4), 0, 3, False, NEVER),
        ((0, 0, 4), 0, 4, True, NEVER),
    ],
)
def test_rollout_finishes_when_only_available_new_pods_remain(sizes, old, available, paused, finished_ns):
    status = STATUS._replace(old=old, available=available)
    assert rollouts.with_progress(Rollout((), sizes), status, 4, Strategy(paused=paused), 7).finished_ns == finished_ns


@pytest.mark.parametrize(
    "change",
    [
        {"request": np.array([2])},
        {"labels": {"a": "b"}},
        {"tolerations": ("any",)},
        {"priority": 1},
        {"spec": replace(WEB.spec, node_selector=(("a", "b"),))},
    ],
)
def test_each_part_of_a_template_makes_it_another(change):
    assert rollouts.same_template(WEB, replace(WEB, revision="2", startup_ns=5))
    assert not rollouts.same_template(WEB, replace(WEB, **change))
