"""What a sweep of failure detectors or of Raft leads with."""

import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from tests.support.outcome_cases import duplicating
from tests.support.simulation.incidents import DOWN, incident

QUIET = {"workers": 1, "progress": False}
pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def detectors():
    def trial(timeout, seed):
        health = sim.Health(detector=sim.FixedTimeout(timeout))
        return incident([DOWN], faults=[sim.LostHeartbeats(probability=0.05)], health=health, seed=seed)

    return k8slab.sweep(trial, {"timeout": ["50s", "12s"]}, seeds=6, **QUIET)


@pytest.mark.usefixtures("undrawn")
def test_study_of_detectors_leads_with_delay_against_false_alarms(detectors):
    pair = ["detection_delay_mean", "false_alarms"]
    assert detectors.leading_metrics[:2] == pair
    first = detectors.text.partition(". ")[0]
    assert "detection delay" in first
    assert "false alarms" in first
    ax = detectors.plot(ax=Figure().subplots())
    points, labels = ax.get_legend_handles_labels()
    assert labels == ["50s", "12s"]
    assert [point.get_offsets()[0].tolist() for point in points] == detectors.means(pair)[pair].to_numpy().tolist()
    assert detectors._report_html().partition('<img alt="')[2].startswith("False alarms against")


def test_violated_rule_comes_before_a_metric_of_the_user(tmp_path):
    def trial(sessions, seed):
        return duplicating(sessions=sessions or seed != 4)

    result = k8slab.sweep(trial, {"sessions": [True, False]}, metrics={"mine": lambda run: run.ended_ns}, **QUIET)
    assert result.leading_metrics[0] == "violations"
    assert result.text.startswith(
        "1 of 10 runs with sessions=False violated linearizability, and no other run did. "
        "The first has sessions=False, seed=4."
    )
    result.save(tmp_path)
    assert k8slab.load(tmp_path).text == result.text


def test_rule_that_all_combinations_violate_still_leads():
    result = k8slab.sweep(lambda size, seed: duplicating(sessions=False).metrics, {"size": [1, 2]}, seeds=2, **QUIET)
    assert result.text.startswith("4 of 4 runs violated a rule.")


def test_first_election_is_no_outage():
    def trial(timeout, seed):
        return raft.RaftLab(3, seed=seed, election_timeout=timeout, heartbeat="100ms").run()

    result = k8slab.sweep(trial, {"timeout": ["300ms", "1s"]}, seeds=2, **QUIET)
    assert result.frame["availability_percent"].min() < 90
    assert set(result.frame["availability_after_start_percent"]) == {100}
    assert "leader" not in result.text


def test_false_alarms_are_not_reported_as_fast_recoveries(detectors):
    slow, hasty = detectors.means("recovery_mean")["recovery_mean"]
    assert hasty < slow / 2
    assert "time to recover" not in detectors.text
