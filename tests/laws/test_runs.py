"""The laws hold on seeded studies, cover every metric, and notice a wrong number."""

import warnings

import pytest

from k8slab.domain.metrics.run_metrics import DEFINITIONS
from k8slab.domain.metrics.study_metrics import family_of
from tests.laws.checking import LAWS, report
from tests.laws.facts import facts_of
from tests.laws.metric_laws import recomputed
from tests.laws.shrinking import shrink
from tests.laws.studies import FIRST_ABOUT_ACTIONS, FIRST_WITH_ACTIONS, draw
from tests.laws.worked_metrics import HAS_WORKED_TEST, WORKED
from tests.support.paths import ROOT
from tests.support.seeds import seeds

# These laws need only one run, and draw no picture.
EVERYDAY_LAWS = ["conservation", "capacity", "agreement", "jobs", "usage", "metrics", "placement"]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(102, 112))
def test_frames_and_metrics_of_a_study_agree(seed):
    if violations := report(seed, EVERYDAY_LAWS):
        pytest.fail(violations, pytrace=False)


# The last seeds have evictions in rare moments: just before a success, just after a binding, for memory,
# and after the end of the run. Of the last three, one starts within an outage, one has no job after its warm-up,
# and one loses all its nodes.
@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", [*seeds(25, 100), 7241, 7309, 7333, 7472, 31164, 41028, 52038, 52058])
def test_study_obeys_the_laws(seed):
    if violations := report(seed):
        pytest.fail(violations, pytrace=False)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    "seed", [FIRST_WITH_ACTIONS + n for n in range(60) if "actions" in draw(FIRST_WITH_ACTIONS + n)]
)
def test_study_with_moves_and_resizes_obeys_the_laws(seed):
    if violations := report(seed):
        pytest.fail(violations, pytrace=False)


@pytest.mark.long
@pytest.mark.ci_cases(8)
@pytest.mark.parametrize("seed", range(FIRST_ABOUT_ACTIONS, FIRST_ABOUT_ACTIONS + 60))
def test_moves_and_resizes_do_what_they_return(seed):
    if violations := report(seed):
        pytest.fail(violations, pytrace=False)


@pytest.mark.long
def test_every_metric_is_recomputed_by_a_law_or_a_worked_test():
    missing = DEFINITIONS.keys() - HAS_WORKED_TEST
    # The first seeds are enough for the present metrics.
    for study in map(draw, [0, 1, 2, 4, 6, 13, 25, FIRST_WITH_ACTIONS, *range(100)]):
        if missing and "nodes" not in study:
            with warnings.catch_warnings(action="ignore"):
                expected = recomputed(facts_of(study))
            missing -= {family_of(name) for name, value in expected.items() if value is not None}
    assert missing == set()


def test_worked_tests_exist():
    assert DEFINITIONS.keys() >= HAS_WORKED_TEST
    for path, tests in WORKED.items():
        source = (ROOT / "tests" / path).read_text("utf-8")
        assert [name for name in tests if f"def {name}(" not in source] == []


@pytest.mark.long
def test_wrong_and_unknown_metrics_are_violations():
    with warnings.catch_warnings(action="ignore"):
        facts = facts_of(draw(0))
        facts.metric |= {"running_mean": facts.metric["running_mean"] + 0.001, "new": 1}
        _, _, metrics = LAWS["metrics"]
        assert [name for name, evidence in metrics(facts) if evidence] == ["running_mean", "new"]


@pytest.mark.long
def test_violation_names_the_command_that_shrinks_it(monkeypatch):
    def no_web(x):
        yield "no pod", "web ran" * bool(x.of("web").any())

    monkeypatch.setitem(LAWS, "no_web", (object, 1, no_web))
    assert report(16, ["no_web"]).endswith("python -m tests.laws --shrink 16 'no_web/no pod'\n")
    smallest = shrink(draw(16), "no_web/no pod")
    assert [set(part) for part in smallest["deployment"]] == [{"name", "requests", "replicas"}]
    assert "pods" not in smallest
