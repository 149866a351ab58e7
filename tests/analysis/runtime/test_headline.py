"""The text of a run leads with its main event."""

import re

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.outcomes import MAX_OUTCOMES
from k8slab.analysis.runtime.headline import bad_outcomes
from tests.support.simulation.incidents import DOWN, incident, nodes, random_run, web
from tests.support.simulation.jobs import job, trace


def plain(run):
    return run.text.replace("\u00a0", " ")


@pytest.mark.long
def test_text_leads_with_an_outage_of_all_nodes():
    outage = sim.ListedFailures(events=[{"at": "10m", "duration": "50m", "node": name} for name in "abcdef"])
    run = k8slab.Simulation(nodes("abcdef"), web(replicas=12, startup=0), faults=[outage]).run("1h", progress=False)
    assert plain(run).startswith(
        "6 nodes failed at 10m; 1 workload was still recovering at the end, after 50m. "
        "On average, 83.3 % of the replicas were unavailable."
    )
    assert "Every pod was scheduled" not in run.text


def test_quiet_run_mentions_no_event():
    run = incident([], web(startup=0))
    assert run.text.startswith("3 pods arrived in 15m; 3 were running on average. Every pod was scheduled")


@pytest.mark.long
def test_unfinished_recovery_is_named_beside_the_time_of_the_others():
    run = incident([DOWN], [web(), sim.StatefulSet("db", {"cpu": 1}, replicas=3)])
    assert re.search(r"one recovery took 6m[ \ds]*, but 1 workload was still recovering", run.text)


@pytest.mark.long
def test_heavy_overload_comes_before_a_brief_failure():
    run = incident([{**DOWN, "duration": 10}], web(load=sim.Load(cpu=12, swing=0)))
    assert re.match(r"Pods were overloaded: 7\d\.\d % of the CPU demand exceeded their requests", plain(run))
    assert "their requests. 1 node" in plain(run)


@pytest.mark.long
def test_lost_replicas_are_named_if_no_node_failed():
    run = incident([{**DOWN, "effect": "taint", "taint": "broken:NoExecute"}])
    assert run.text.startswith("Replicas were first lost at 1m 40s (taint); recovery took 20s.")


@pytest.mark.long
def test_causes_of_overlapping_failures_are_named_once():
    events = [{**DOWN, "effect": "taint", "taint": "broken:NoExecute"}, {"at": 105, "node": "b", "duration": 30}]
    run = incident([*events, {"at": 600, "node": "c", "duration": 30}])
    assert "(node down, taint); 2 recoveries" in run.text


def failing_job():
    job = sim.Job("batch", {"cpu": 1}, durations="10m", backoff_limit=0)
    return incident([], job, faults=[sim.PodCrashes(mtbf=60, shape=0)])


@pytest.mark.long
def test_failed_job_leads():
    assert failing_job().text.startswith("1 job failed. Containers crashed 1 time.")


@pytest.mark.long
def test_loaded_run_keeps_its_failed_jobs(tmp_path):
    run = failing_job()
    run.save(tmp_path)
    assert k8slab.load(tmp_path).text == run.text


@pytest.mark.long
def test_oom_kills_of_a_fault_are_named():
    hungry = sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, usage=sim.Usage(memory=2.0))
    run = incident([], hungry, faults=[sim.OomKills()])
    assert run.text.startswith(f"Containers were OOM-killed {len(run.frames.healing)} times.")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_random_runs_name_exactly_the_events_that_happened():
    seen = set()
    for seed in range(30):
        run = random_run(seed)
        faults, pods, recoveries = run.frames.faults, run.frames.pods, run.recoveries
        is_node_fault = faults["detail"].isin(["down", "partition", "not_ready", "delete"])
        outcomes = pods.loc[pods["workload"] == "batch", "outcome"]
        happened = {
            r"nodes? failed": (is_node_fault & (faults["fault"] != "spot")).any(),
            "Spot interruptions": (faults["fault"] == "spot").any(),
            "crashed": (faults["fault"] == "Error").any(),
            "still recovering": recoveries["recovered_s"].isna().any(),
            r"ecover(y|ies) took": recoveries["recovered_s"].notna().any(),
            "overloaded": run.metrics["overload_after_start_percent"][0] >= 1,
            "job failed": outcomes.isin(["failed", "removed"]).any(),
        }
        for phrase, expected in happened.items():
            is_named = bool(re.search(phrase, run.text))
            # Overload is named only as one of the leading outcomes, and three others may outrank it.
            is_outranked = phrase == "overloaded" and not is_named and len(bad_outcomes(run)) == MAX_OUTCOMES
            assert is_named == expected or is_outranked, (seed, phrase, run.text)
            seen.add((phrase, bool(expected)))
        assert not (any(happened.values()) and re.match(r"\d+ pods arrived", run.text)), run.text
        assert len(run.text.split()) <= 80, run.text
        times = recoveries[["start_s", "detected_s", "evicted_s", "rescheduled_s", "recovered_s"]]
        assert all(row.dropna().is_monotonic_increasing for _, row in times.iterrows()), seed
    assert len(seen) == 2 * len(happened)


@pytest.mark.long
def test_mean_and_percentiles_describe_the_same_waits(tmp_path):
    # The tasks start after 0, 100 and 200 s, and none of their pods is ever pending.
    chain = {"pod": list("abc"), "job": list("abc"), "workflow": "w", "depends_on": [None, "a", "b"], "submit_s": 0}
    tasks = {**chain, "duration_s": 100, "cpu": 1, "memory": "1Gi"}
    workload = k8slab.Workload.from_frame(tasks, columns={"workflow": "workflow"})
    run = k8slab.Simulation(nodes("a"), workload, queue="fcfs").run("completion", progress=False)
    assert run.text.startswith(
        "1 workflow took 5m. Single tasks waited 1m 40s on average, including the time for their"
    )
    assert "The p95 wait time was 3m 10s, and the p99 wait time was 3m 18s." in run.text
    assert run.text.count("workflow") == 1
    run.save(tmp_path)
    assert k8slab.load(tmp_path).text == run.text


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_pod_of_an_oversized_job_is_not_counted_again():
    alone = incident([], trace(job("huge", cores=9), job("long", run=2000, cores=4)), queue="fcfs")
    assert alone.text.startswith("1 job was too large for the cluster.")
    assert "scheduled" not in alone.text
    others = incident([], trace(job("huge", cores=9), *(job(name, run=2000, cores=4) for name in "abcd")), queue="fcfs")
    assert others.text.startswith("1 job was too large for the cluster. In all, 2 pods were never scheduled.")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_eviction_for_memory_is_not_counted_again():
    hungry = sim.Job(
        "batch", {"memory": "4Gi"}, durations=99, completions=2, parallelism=2, usage=sim.Usage(memory=2.2)
    )
    run = k8slab.Simulation(nodes("a"), hungry, usage="workloads").run(60, progress=False)
    assert run.metrics["memory_evictions"] == run.metrics["pods_evicted"] != (0, "count")
    assert run.text.count("evicted") == 1


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_cause_of_a_brief_recovery_is_not_told_twice():
    spot = sim.SpotInterruptions(per_hour=60, nodes={"name": "a"}, termination_handler=True)
    run = incident([], web(startup=2), faults=[spot])
    assert re.match(r"Spot interruptions took 1 node with 1 pod; recovery took 2s", run.text)
    assert run.text.count("Spot") == 1


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_text_has_no_code_and_one_format_of_durations():
    run = incident(
        [{**DOWN, "at": 20.5}], web(load=None), autoscalers=[sim.HorizontalAutoscaler("web", 2, 9, target=50)]
    )
    assert "1 node failed at 20.5s" in run.text
    assert "An assumed CPU usage" in run.text
    assert not re.search(r"[=_]|\w\.[a-z]", run.text)
