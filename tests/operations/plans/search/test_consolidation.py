"""The stages of a consolidation: the search, its verification, and the causes that keep nodes."""

from dataclasses import replace

import pytest

from k8slab.operations.plans.bounds import Solution
from k8slab.operations.plans.consolidation import Consolidation, consolidate
from k8slab.operations.plans.drains import ConfirmedDrain
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.stranded import with_accepted
from k8slab.operations.what_if.caveats import NO_BUDGETS
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.evaluation import Evaluation
from tests.support.kubernetes.cluster_objects import node
from tests.support.kubernetes.packed import TYPE, TYPES, ZONE, catalogue_of
from tests.support.kubernetes.settled_clusters import (
    bare_pod,
    cron_job,
    names_of,
    replicas,
    running_job,
    settled,
    virtual_node,
)
from tests.support.scheduling.packings import ints, mask

# The warnings are the notices about what a dump lacks.
pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
CATALOGUE = catalogue_of({"types": TYPES})


@pytest.fixture(scope="module")
def mixed():
    """Nodes a and b can go. A pod keeps c, and a CronJob needs zone y, which has the small d and the medium e."""
    return settled(
        node("a", "x", labels={TYPE: "medium"}),
        node("b", "x", labels={TYPE: "medium"}),
        node("c", "x", "8", labels={TYPE: "large"}),
        node("d", "y", "2", labels={TYPE: "small"}),
        node("e", "y", labels={TYPE: "medium"}),
        virtual_node("v"),
        *replicas("web", "ab"),
        *replicas("db", "c"),
        bare_pod("shell", "c"),
        bare_pod("big", None, "9"),
        cron_job("nightly", nodeSelector={ZONE: "y"}),
    )


@pytest.fixture(scope="module")
def even():
    """Each node has one pod of 1 core. Node d has 8 cores, and the others have 4."""
    return settled(*map(node, "abc"), node("d", cpu="8"), *replicas("web", "abcd"))


@pytest.fixture(scope="module")
def fragile():
    """The Job on a and b survives one eviction. Node d stays, and any node has room for one more pod."""
    return settled(
        *map(node, "abcd"), *running_job("train", "ab", "2", retries=1), *replicas("web", "c", "2"), bare_pod("sh", "d")
    )


def small_effort():
    return Effort(0.001, 0, progress=False)


def consolidation_of(cluster, prices=None, headroom=0.0, survive=None, **options):
    return Consolidation(cluster, prices, small_effort(), Reserves(cluster, headroom, survive), **options)


def flags(is_open):
    return "".join(str(int(flag)) for flag in is_open)


@pytest.mark.long
def test_priced_plan_keeps_the_cheapest_node_for_the_cron_job(mixed):
    plan = consolidate(mixed, CATALOGUE, small_effort(), Reserves(mixed), None)
    assert plan.removed == sorted(plan.drainable) == ["a", "b", "e"]
    assert [plan.saving_per_hour, plan.drain_saving_per_hour, plan.bound] == pytest.approx([3 * 0.19] * 3)
    assert sorted(plan.moves["pod"]) == ["default/web-0", "default/web-1"]
    assert plan.limits["example_node"].tolist() == ["c", "d", "v"]
    assert plan.limits["workload"].tolist() == ["default/shell", "default/nightly", ""]
    assert (plan.ok, plan.orders, plan.unpriced, plan.inputs["effort"]) == (True, 1, [], 0.001)
    assert {NO_BUDGETS.code, "already-pending"} <= {notice.code for notice in plan.notices}


def test_plan_without_a_node_that_may_go_has_no_drain_and_names_the_stranded_pods():
    cluster = settled(node("a", "x"), node("b", "y"), *replicas("db", "aa", nodeSelector={ZONE: "x"}))
    plan = Consolidation(cluster, None, small_effort(), Reserves(cluster, survive="zone"), only=[]).plan()
    assert (plan.removed, plan.drainable, plan.bound, plan.orders, plan.given_up) == ([], [], 0, 0, ())
    assert (plan.saving_per_hour, plan.drain_saving_per_hour, plan.drain) == (None, None, None)
    assert plan.stranded == plan.already_stranded == ["default/db-0", "default/db-1"]

    accepting = with_accepted(plan, cluster, ["Pod/db-1", "Job"])
    (notice,) = accepting.notices[len(plan.notices) :]
    assert accepting.accepted == ("default/db-1",)
    assert (notice.code, "--accept Job " in notice.message) == ("accepts-nothing", True)
    assert with_accepted(plan, cluster, ["already-stranded"]).accepted == ("default/db-0", "default/db-1")
    assert with_accepted(replace(plan, already_stranded=[]), cluster, ["already-stranded"]).notices == plan.notices


def test_only_nodes_that_may_go_have_a_cost_and_pods_in_the_model(mixed):
    priced = consolidation_of(mixed, CATALOGUE)
    limited = consolidation_of(mixed, only=["b", "c", "d"])
    assert priced._cost.tolist() == [0.19, 0.19, 0, 0.1, 0.19, 0]
    assert limited._cost.tolist() == [0, 1, 0, 1, 0, 0]
    assert names_of(mixed, limited._rows) == ["web-1"]
    assert (priced._fleet.domains, priced._fleet.group_limit.tolist()) == (0, [6])


def test_loss_concerns_every_pod_of_a_workload_and_no_virtual_node(mixed):
    found = consolidation_of(mixed, survive="node")
    assert sorted(names_of(mixed, found._rows)) == ["db-0", "web-0", "web-1"]
    assert found._fleet.domains == 5
    counts = {notice.code: notice.count for notice in found._caveats(ints())}
    assert (counts["virtual-nodes"], counts["already-pending"]) == (1, 1)
    assert "virtual-nodes" not in [notice.code for notice in consolidation_of(mixed)._caveats(ints())]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("survive", "kept"), [(None, 1), ("node", 2)])
def test_search_keeps_a_second_node_only_to_survive_a_loss(survive, kept, even):
    solution, lowest = consolidation_of(even, survive=survive)._search()
    assert (solution.is_open.sum(), lowest) == (kept, 1)
    assert solution.is_open[solution.node_of].all()


def test_verification_keeps_half_of_the_nodes_of_rejected_pods_or_an_eighth_for_a_cron_job(even):
    found = consolidation_of(even)
    nowhere = Solution(ints(0, 0, 0, 0), mask("0000"))
    solution, moved = found._verified(nowhere)
    assert (flags(solution.is_open), solution.node_of.tolist(), moved.tolist()) == ("1100", [0, 1, 0, 0], [2, 3])
    assert found._rejections[0].workload == "default/web"

    held = 0 * even.nodes.allocatable
    held[even.nodes.schema.index("cpu"), 3] = 1
    assert flags(found._filtered(nowhere, held).solution.is_open) == "1000"


@pytest.mark.parametrize(("headroom", "kept"), [(0, "1000"), (0.5, "1001"), (0.7, "1101")])
def test_largest_nodes_are_kept_until_all_have_the_headroom_in_total(headroom, kept, even):
    # The pods take 4 cores, which is a third of a and d, and a quarter with b.
    found = consolidation_of(even, headroom=headroom)
    assert flags(found._with_total_headroom(mask("1000"))) == kept
    assert len(found._rejections) == kept.count("1") - 1


def test_moved_pod_leaves_the_room_of_a_cron_job(mixed):
    solution, _ = consolidation_of(mixed)._verified(Solution(ints(3, 3), mask("001101")))
    assert (flags(solution.is_open), solution.node_of.tolist()) == ("001101", [3, 2])


def test_verification_keeps_the_cheapest_node_with_room_for_a_cron_job(mixed):
    found = consolidation_of(mixed, CATALOGUE)
    solution, _ = found._verified(Solution(ints(2, 2), mask("001001")))
    assert flags(solution.is_open) == "001101"
    assert {node: cause.workload for node, cause in found._rejections.items()} == {3: "default/nightly"}
    # Each node counts for at most one pod, because the run has no more.
    assert found._more_for_cron_job("default/nightly", 2, mask("001001")).tolist() == [3, 4]
    assert found._more_for_cron_job("default/nightly", 1, mask("001101")).tolist() == [4]


def test_node_is_kept_for_a_cron_job_only_if_no_other_has_room(mixed):
    found = consolidation_of(mixed)
    assert found._kept_for_cron_jobs(mask("111011")) == {4: "default/nightly"}
    assert found._kept_for_cron_jobs(mask("111111")) == {}


def test_second_search_removes_another_node_in_place_of_one_that_a_job_needs(fragile):
    found = consolidation_of(fragile)
    # This solution evicts both pods of the Job.
    solution, _ = found._best_verified(Solution(ints(2, 3, 2), mask("0011")))
    assert flags(solution.is_open) == "0101"
    assert found._rejections == {1: ("the eviction makes its Job fail", "default/train")}


def test_drain_replaces_a_solution_with_other_nodes_unless_it_saves_less(even):
    found = consolidation_of(even)
    home = found._problem.model.home
    answer = Evaluation(even.baseline, Change(drain=["c"])).change_answer()
    drain = ConfirmedDrain(ints(2), None, answer, ())
    solution, moved = found._as_drained(drain, Solution(home, mask("0111")))
    # The scheduler prefers the large node.
    assert (flags(solution.is_open), solution.node_of.tolist(), moved.tolist()) == ("1101", [0, 1, 3, 3], [2])
    assert found._as_drained(drain, Solution(home, mask("0011"))) is None
    assert found._as_drained(drain, Solution(home, mask("1101"))) is None
    assert found._as_drained(ConfirmedDrain(ints(), None, None, ()), Solution(home, mask("1111"))) is None


def test_each_node_that_stays_has_its_most_certain_cause(mixed):
    found = consolidation_of(mixed, only=["a", "b", "d"], needed=["e"])
    causes = found._causes(Solution(found._problem.model.home, mask("111111")), removable=mask("100000"))
    words = [
        "chosen destinations",
        "no verified plan",
        "no built-in controller",
        "no verified plan",
        "replay",
        "virtual",
    ]
    assert sorted(causes) == list(range(6))
    for number, word in enumerate(words):
        assert word in causes[number].reason
    assert causes[1].reason.endswith("without it")
