"""Rollouts of Deployments, StatefulSets and DaemonSets in simulations."""

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st

import k8slab
from k8slab.application.workloads.deployments import rolling_step, scaled
from k8slab.application.workloads.rollouts import Rollout
from k8slab.application.workloads.spec import Strategy
from k8slab.errors import InputError
from k8slab.experiments.runtime.scenario import parse_scenario
from k8slab.simulation import (
    DaemonSet,
    Deployment,
    Drain,
    Health,
    HorizontalAutoscaler,
    Job,
    ListedFailures,
    Load,
    PodStream,
    Poisson,
    StatefulSet,
    WorkloadUpdate,
)
from k8slab.simulation.runtime.assembly import assemble

CLUSTER = k8slab.Cluster.synthetic(nodes=4)
SMALL = {"cpu": "100m"}
WEB = Deployment("web", SMALL, replicas=4, startup="20s")
DB = StatefulSet("web", SMALL, replicas=4, startup="20s")
AGENT = DaemonSet("web", SMALL, startup="20s")


def update(at="5m", **changes):
    return WorkloadUpdate("web", at, **changes)


def simulate(part, *updates, until="1h", **settings):
    run = k8slab.Simulation(CLUSTER, part, updates=updates, **settings).run(until, progress=False)
    run.world.state.check()
    return run


def rollouts(run, *columns):
    return run.frames.rollouts[["state", *columns]].to_numpy().tolist()


def later_pods(run):
    pods = run.frames.pods
    return pods[pods["arrived_s"] >= 300]


@pytest.mark.long
@given(st.integers(1, 40), st.integers(0, 5), st.integers(0, 5), st.randoms(use_true_random=False))
def test_rolling_update_stays_within_its_limits_and_finishes(replicas, surge, unavailable, rng):
    strategy = Strategy(max_surge=surge, max_unavailable=unavailable)
    surge, unavailable = strategy.limits("Deployment", replicas)
    sizes, available = [replicas, 0], [replicas, 0]
    while available != [0, replicas]:
        following = rolling_step(sizes, available, replicas, strategy)
        if following == sizes:
            assert available[1] < sizes[1], "it waits for nothing"
            available[1] = rng.randint(available[1] + 1, sizes[1])
        sizes, available = following, list(map(min, following, available, strict=False))
        assert sum(sizes) <= replicas + surge
        assert sum(available) >= replicas - unavailable


@given(st.lists(st.integers(1, 9), min_size=2, max_size=4), st.integers(0, 60))
def test_proportional_scaling_gives_the_allowed_total(sizes, replicas):
    rollout = Rollout((), tuple(sizes), sum(sizes) - 1, sum(sizes))
    result = scaled(rollout, [0] * len(sizes), replicas, Strategy(max_surge=1))
    assert sum(result) == (replicas and replicas + 1)
    assert min(result) >= 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("part", "changes", "started_s", "min_ready"),
    [
        (WEB, {}, [300, 300, 320, 320], 3),
        (WEB, {"max_surge": 1, "max_unavailable": 0}, [300, 320, 340, 360], 4),
        (WEB, {"max_surge": 1, "max_unavailable": 0, "min_ready": "10s"}, [300, 330, 360, 390], 4),
        (WEB, {"strategy": "Recreate"}, [330] * 4, 0),
        (DB, {}, [330, 380, 430, 480], 3),
        (AGENT, {}, [330, 380, 430, 480], 3),
        (AGENT, {"max_unavailable": "50%"}, [330, 330, 380, 380], 2),
        (AGENT, {"max_surge": 2, "max_unavailable": 0}, [300, 300, 320, 320], 4),
    ],
)
def test_pods_are_replaced_at_the_pace_of_the_strategy(part, changes, started_s, min_ready):
    run = simulate(part, update(requests={"cpu": "200m"}, **changes))
    assert later_pods(run)["bound_s"].tolist() == started_s
    assert later_pods(run)["cpu_milli"].tolist() == [200] * 4
    assert rollouts(run, "updated", "running_old", "min_ready") == [["complete", 4, 0, min_ready]]
    assert min([4, *run.frames.availability.query("time_s >= 300")["ready"]]) == min_ready
    assert (run.metrics["pods_evicted"][0], run.metrics["rollouts_complete"][0]) == (0, 1)


@pytest.mark.long
def test_stateful_set_updates_from_the_top_down_to_its_partition():
    drain = Health(drains=[Drain(node=name, at="20m", uncordon="1s") for name in CLUSTER.names])
    run = simulate(DB, update(requests={"cpu": "200m"}, partition=2), health=drain)
    assert later_pods(run)["pod"].tolist()[:2] == ["web-3", "web-2"]
    running = run.frames.pods.query("outcome == 'running'")
    assert running["arrived_s"].min() > 1200
    assert running.sort_values("pod")["cpu_milli"].tolist() == [100, 100, 200, 200]
    assert rollouts(run, "running_old") == [["held", 2]]


@pytest.mark.long
def test_paused_deployment_scales_its_old_template_and_continues_when_resumed():
    updates = update(restart=True, paused=True), update("10m", replicas=6), update("40m", paused=False)
    assert rollouts(simulate(WEB, *updates, until="30m"), "running_old") == [["held", 6]]
    run = simulate(WEB, *updates)
    assert rollouts(run, "updated") == [["complete", 6]]
    assert "ProgressDeadlineExceeded" not in run.frames.events["event"].tolist()


@pytest.mark.long
def test_broken_release_passes_its_deadline_and_is_scaled_in_proportion():
    web = Deployment("web", SMALL, replicas=10)
    run = simulate(web, update(startup="1d", max_surge=3, max_unavailable=2), update("20m", replicas=15))
    assert rollouts(run, "running_old", "updated") == [["stuck", 11, 7]]
    events = run.frames.events
    assert events.loc[events["event"] == "ProgressDeadlineExceeded", "time_ns"].tolist()[0] == 900e9


@pytest.mark.long
def test_undo_keeps_the_pods_that_still_have_the_earlier_template():
    run = simulate(WEB, update(startup="1d"), update("20m", undo=True))
    assert rollouts(run, "revision") == [["stuck", "2"], ["complete", "1"]]
    assert run.frames.pods.query("outcome == 'running'")["arrived_s"].tolist() == [0, 0, 0, 1200]


def test_unchanged_template_starts_no_rollout():
    assert not rollouts(simulate(WEB, update(requests=SMALL, max_surge=2)))


@pytest.mark.long
def test_match_label_keys_keeps_revisions_apart():
    def state(**keys):
        term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web"}}, **keys}
        spec = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
        web = Deployment("web", SMALL, replicas=4, labels={"app": "web"}, spec=spec)
        return rollouts(simulate(web, update(restart=True, max_unavailable=0)))

    assert (state(), state(matchLabelKeys=["pod-template-hash"])) == ([["stuck"]], [["complete"]])


@pytest.mark.long
def test_recreate_waits_for_an_old_pod_on_an_unreachable_node():
    outage = ListedFailures(events=[{"at": "1m", "duration": "30m", "node": CLUSTER.names[0]}])
    web = Deployment("web", SMALL, replicas=12)
    run = simulate(web, update(restart=True, strategy="Recreate"), faults=[outage])
    assert later_pods(run)["bound_s"].min() >= 1860


@pytest.mark.long
def test_old_pods_keep_their_usage_when_the_template_changes():
    world = simulate(DB, update(requests={"cpu": "400m"}, partition=2)).world
    rows = world.workloads.pods(0)
    assert world.usage.full(rows, 0).tolist() == [60, 60, 240, 240]


@pytest.mark.long
def test_large_rollout_of_instant_pods_takes_a_second_per_step():
    web = Deployment("web", {"cpu": "1m"}, replicas=40)
    run = simulate(web, update(restart=True, max_surge=1, max_unavailable=0))
    assert np.diff(later_pods(run)["bound_s"]).tolist() == [1] * 39


@pytest.mark.long
@pytest.mark.compiled
def test_fast_forwarding_does_not_change_a_rollout_under_an_autoscaler():
    web = Deployment("web", {"cpu": "1"}, replicas=4, startup="45s", load=Load("5", swing=0.9, period="1h"))
    stream = PodStream("batch", k8slab.Workload.synthetic(pods=5), Poisson("20s"), "2m")
    updates = [update("10m", requests={"cpu": "500m"}), update("11m", restart=True), update("50m", undo=True)]
    scalers = [HorizontalAutoscaler(deployment="web", max_replicas=30)]
    simulation = k8slab.Simulation(CLUSTER, [web, stream], updates=updates, autoscalers=scalers)
    journals = []
    for fast in (True, False):
        world = assemble(simulation, 7200 * 10**9)
        assert world.calendar.fast_forwarder is not None
        world.calendar.fast_forwarder = world.calendar.fast_forwarder if fast else None
        world.calendar.run_until(world.until_ns)
        assert world.workloads.status(0, world.until_ns).state == "complete"
        journals.append(pd.DataFrame(world.state.journal.columns())[["time_ns", "verb", "pod_row", "node_row"]])
    pd.testing.assert_frame_equal(*journals)


@pytest.mark.long
def test_scenario_update_equals_the_python_one_and_is_saved(tmp_path):
    text = """
        until = "1h"
        cluster = { nodes = 4 }
        deployment = [{ name = "web", requests = { cpu = "100m" }, replicas = 4, startup = "20s" }]
        update = [{ workload = "web", at = "5m", restart = true, max_surge = "50%" }]
    """
    simulation = parse_scenario(text).simulation
    assert simulation.updates == (update(restart=True, max_surge="50%"),)
    assert "WorkloadUpdate(workload='web', at='5m', restart=True, max_surge='50%')" in simulation.manifest()["updates"]
    simulation.replaced(seed=1).run("1h", progress=False).save(tmp_path / "run")
    assert rollouts(k8slab.load(tmp_path / "run"), "updated") == [["complete", 4]]


@pytest.mark.parametrize(
    ("part", "changes", "message"),
    [
        (WEB, {}, "nothing is changed"),
        (WEB, {"restart": "yes"}, "expected true or false"),
        (WEB, {"requests": {"cpu": "-1"}}, "update of 'web': requests, cpu='-1' is negative"),
        (WEB, {"spec": {"affinity": 3}}, "update of default/web: spec.affinity is 3"),
        (WEB, {"requests": {"cpus": "1"}}, "cpus"),
        (WEB, {"partition": 1}, "update of 'web' at 5m: partition applies to a StatefulSet"),
        (WEB, {"max_surge": 0, "max_unavailable": 0}, "both 0"),
        (WEB, {"undo": True}, "no earlier revision"),
        (WEB, {"undo": True, "restart": True}, "second update"),
        (DB, {"max_unavailable": 0}, "maxUnavailable is 0; expected more than 0"),
        (DB, {"max_surge": 1}, "max_surge applies to a Deployment or a DaemonSet"),
        (DB, {"strategy": "Recreate"}, "expected RollingUpdate or OnDelete"),
        (Job("web", SMALL), {"restart": True}, "Job cannot be changed"),
        (Deployment("wed", SMALL), {"restart": True}, "wed"),
    ],
)
def test_invalid_update_is_rejected(part, changes, message):
    with pytest.raises(InputError, match=message):
        simulate(part, update(**changes))


def running_cpu(*changes):
    updates = [update(600 * (step + 1), **change) for step, change in enumerate(changes)]
    pods = simulate(WEB, *updates, until="2h").frames.pods
    return set(pods.query("outcome == 'running'")["cpu_milli"].tolist())


@pytest.mark.mostly_long
@pytest.mark.parametrize("cpu", ["99m", "100m"])
def test_update_keeps_the_startup_of_a_broken_release(cpu):
    broken = update("10m", requests={"cpu": "200m"}, startup="1d")
    run = simulate(WEB, broken, update("30m", requests={"cpu": cpu}))
    assert run.frames.rollouts["state"].iloc[-1] == "stuck"


EDITS = {"requests": {"cpu": "200m"}}, {"requests": {"cpu": "300m"}}


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("changes", "cpu_milli"),
    [
        (({"paused": True}, *EDITS, {"paused": False}), 300),
        (({"paused": True}, *EDITS, {"paused": False}, {"undo": True}), 100),
        (({"paused": True, "replicas": 0}, *EDITS, {"replicas": 2}), 100),
        ((EDITS[0], {"paused": True, "replicas": 0}, EDITS[1], EDITS[0], {"replicas": 2}), 200),
        ((EDITS[0], {"paused": True}, EDITS[1], EDITS[0], {"paused": False}, {"undo": True}), 100),
        (({"paused": True}, EDITS[0], {"paused": False}, EDITS[1], {"undo": True}), 200),
    ],
)
def test_edits_of_a_paused_deployment_become_one_revision(changes, cpu_milli):
    assert running_cpu(*changes) == {cpu_milli}


@pytest.mark.long
def test_terminating_pods_get_no_share_of_the_load():
    web = Deployment("web", {"cpu": "1"}, replicas=8, startup="20s", load=Load(cpu=4))
    run = k8slab.Simulation(CLUSTER, web, updates=[update(601, restart=True)]).start(900, progress=False).advance(600)
    terminating = 0
    for _ in range(5):
        pods = run.advance(15).view.pods()
        terminating += sum(pod.terminating for pod in pods)
        assert not any(pod.cpu_usage_milli for pod in pods if pod.terminating)
    assert terminating


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("down_for", "changes", "ending"),
    [
        ("2h", {}, ["stuck", 0]),
        ("2h", {"max_unavailable": 2}, ["complete", 3]),
        ("2h", {"max_unavailable": 0, "max_surge": 1}, ["complete", 3]),
        ("30m", {}, ["complete", 4]),
    ],
)
def test_daemon_pod_on_an_unreachable_node_counts_against_max_unavailable(down_for, changes, ending):
    outage = ListedFailures(events=[{"at": "1m", "duration": down_for, "node": CLUSTER.names[2]}])
    assert rollouts(simulate(AGENT, update(restart=True, **changes), faults=[outage]), "updated") == [ending]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("parallel", "limit", "min_ready"), [(True, 2, 2), (False, 2, 2), (True, "74%", 2), (True, "10%", 3), (True, 9, 0)]
)
def test_stateful_set_replaces_as_many_pods_as_max_unavailable_allows(parallel, limit, min_ready):
    db = StatefulSet("web", SMALL, replicas=4, startup="20s", parallel=parallel)
    assert rollouts(simulate(db, update(restart=True, max_unavailable=limit)), "min_ready") == [["complete", min_ready]]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("limit", "ending"), [(1, ["stuck", 1]), (None, ["stuck", 1]), (2, ["stuck", 2])])
def test_broken_release_takes_down_no_more_stateful_pods_than_the_limit(limit, ending):
    db = StatefulSet("web", SMALL, replicas=4, startup="20s", parallel=True)
    assert rollouts(simulate(db, update(startup="9h", max_unavailable=limit)), "updated") == [ending]
