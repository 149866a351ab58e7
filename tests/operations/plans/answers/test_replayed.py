"""What a replay says about the difference between the new and the current requests."""

from dataclasses import replace

import pytest

from k8slab.domain.instants import SECOND_NS
from tests.support.kubernetes.plan_answers import replayed

WEB = {"workload": "web", "old_peak_replicas": 4, "peak_replicas": 6, "max_replicas": 6}


def test_harm_sums_what_is_added_and_names_the_worst_workload_of_each_kind():
    found = replayed(
        {"workload": "better", "old_wait_s": 900, "wait_s": 800, "longest_wait_s": 800, "old_evictions": 9},
        {"workload": "api", "wait_s": 90, "longest_wait_s": 5, "evictions": 1, "oom_kills": 1},
        {"workload": "db", "wait_s": 1, "longest_wait_s": 20, "old_evictions": 1, "evictions": 3, "rejections": 7},
    )
    waits, evictions, others = found.harm.split(", ")
    assert (waits, evictions) == ("waits of up to 20s (db)", "3 evictions (db)")
    assert others.split(" and ") == ["1 OOM kill (api)", "rejections by a quota (db)"]
    added = {"added_wait_s": 91, "added_evictions": 3, "added_oom_kills": 1, "added_rejections": 7}
    assert found.summary == {"old_peak_replicas": 0, "peak_replicas": 0, **added}


def test_shortest_wait_counts_as_one_second():
    assert replayed({"workload": "web", "wait_s": 0.2, "longest_wait_s": 0.2}).verdict.endswith("up to 1s (web).")


def test_verdict_says_what_was_replayed():
    found = replayed(WEB)
    assert found.verdict.startswith("In a simulation of the HPAs,")
    assert "add no wait" in found.verdict
    assert replace(found, duration_ns=7200 * SECOND_NS).verdict.startswith("In a replay of 2h of usage,")


def test_peaks_and_limits_count_only_autoscaled_workloads():
    at_limit = {"workload": "api", "old_peak_replicas": 3, "peak_replicas": 3, "max_replicas": 3}
    below_limit = {"workload": "db", "old_peak_replicas": 1, "peak_replicas": 1, "max_replicas": 2}
    fixed = {"workload": "dns", "peak_replicas": 50}
    found = replayed(at_limit, below_limit, fixed, WEB)
    assert "3 HPAs add up to 10 replicas" in found.peaks[0]
    assert found.peaks[0].endswith("instead of 8.")
    assert found.details[0].endswith("1 HPA to maxReplicas, such as web.")
    assert replayed(fixed, at_limit).peaks[0].endswith("api peaks at 3 replicas as before.")
    assert replayed(fixed).peaks == []


def test_further_nodes_are_mentioned_only_if_they_prevent_the_harm():
    (sentence,) = replayed({"workload": "web"}, kept_nodes=2).details
    assert "2 nodes more" in sentence
    assert replayed({"workload": "web", "evictions": 1}, kept_nodes=2).details == []


@pytest.mark.parametrize(("old", "subject"), [(8, "api and 1 other workload want."), (8.5, "api want.")])
def test_cpu_shortage_counts_from_one_added_percent_and_is_no_harm(old, subject):
    found = replayed(
        {"workload": "web", "old_cpu_shortage_percent": old, "cpu_shortage_percent": 9},
        {"workload": "api", "cpu_shortage_percent": 30},
        {"workload": "db", "old_cpu_shortage_percent": 60, "cpu_shortage_percent": 60},
    )
    (sentence,) = found.cpu_shortage
    assert "up to 30%" in sentence
    assert sentence.endswith(subject)
    assert found.harm == ""
    assert "higher CPU percentile" in found.details[0]
