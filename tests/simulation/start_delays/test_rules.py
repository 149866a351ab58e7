"""What a node holds, what a pod fetches, and when it starts."""

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, PluginError
from tests.support.simulation.start_delays import PULLS, ends, nodes, outage, pods, service, simulate, simulation

GIB = 2**30
ON_B = '{"nodeSelector": {"name": "b"}}'


def value(run, metric):
    return run.metrics[metric][0]


def test_pods_share_a_pull_and_later_pods_find_the_image():
    run = simulate(pods("xyz", image="small", submit_s=[0, 4, 50]))
    assert run.frames.start_delays["outcome"].tolist() == ["fetched", "shared", "held"]
    assert ends(run) == [20, 20, 60]
    assert [value(run, f"start_delay_{name}") for name in ("mean", "max")] == [16 / 3, 10]
    assert value(run, "image_miss_percent") == pytest.approx(100 / 3)
    assert value(run, "fetched_gib") == 1e9 / GIB
    assert value(run, "pending_max") == 0
    assert value(run, "running_mean") == pytest.approx(30 / 60)


@pytest.mark.parametrize(("serial", "expected"), [(True, [20, 40]), (False, [20, 30])])
def test_node_pulls_one_image_at_a_time(serial, expected):
    pulls = sim.ImagePulls(PULLS.sizes, "100M", serial=serial)
    assert ends(simulate(pods("xy", image=["small", "medium"]), pulls)) == expected


@pytest.mark.parametrize(
    ("settings", "outcome"),
    [({}, "held"), ({"keep": 81}, "held"), ({"keep": 80}, "fetched"), ({"capacity": "2G"}, "fetched")],
)
def test_unused_image_expires_or_is_evicted(settings, outcome):
    workload = pods("xyz", image=["small", "medium", "small"], submit_s=[0, 30, 100])
    run = simulate(workload, sim.ImagePulls(PULLS.sizes, "100M", **settings))
    assert run.frames.start_delays["outcome"].iloc[-1] == outcome


def test_classes_follow_each_other_and_a_container_stays_warm():
    workload = pods("xy", image="small", function="f", inputs="data=500M", submit_s=[0, 100])
    run = simulate(workload, [PULLS, sim.FileTransfers(bytes_per_second="100M"), sim.ColdStarts(2)], until=200)
    assert run.frames.start_delays["ready_s"].tolist() == [10, 15, 17, 100, 100, 100]
    assert value(run, "cold_start_percent") == value(run, "file_miss_percent") == 50
    assert value(run, "idle_memory_gib_hours") == pytest.approx((100 - 27 + 200 - 110) / 3600)


@pytest.mark.parametrize("settings", [{}, {"queue": "fcfs"}, {"checkpoints": k8slab.Checkpoints(5)}], ids=str)
def test_aborted_pull_does_not_count_as_finished(settings):
    run = simulate(pods("x", image="large"), faults=[outage(20)], **settings)
    assert ends(run) == [30 + 30 + 10]
    times = run.frames.start_delays[["bound_s", "ready_s", "start_s"]]
    np.testing.assert_array_equal(times, [[0, np.nan, np.nan], [30, 60, 60]])
    assert value(run, "fetched_gib") == 3e9 / GIB
    assert (value(run, "start_delay_max"), value(run, "restarts")) == (30, 0)


def test_pull_that_outlasts_the_run_is_not_finished():
    assert value(simulate(pods("x", image="large"), until=29), "fetched_gib") == 0
    assert value(simulate(pods("x", image="large"), until=30), "fetched_gib") == 3e9 / GIB


def test_pod_is_pending_until_it_starts():
    steps = simulation(pods("x", image="small")).start(100, progress=False).advance(9)
    assert [(pod.phase, pod.node, pod.ready) for pod in steps.view.pods(phase="pending")] == [("pending", "a", False)]
    assert [pod.phase for pod in steps.advance(1).view.pods()] == ["running"]
    assert simulate(pods("x", image="small"), until=9).frames.pods["outcome"].tolist() == ["pending"]


def test_pod_in_its_delay_serves_no_load():
    web = service(load=sim.Load(cpu=0.5))
    run = simulate(web, until=100, start_ready=False)
    assert value(run, "unavailable_mean") == pytest.approx(10)
    assert run.frames.availability.query("serving > 0")["time_s"].tolist() == [10]


@pytest.mark.parametrize("settings", [{}, {"schedulers": sim.Schedulers(decision_time=1)}], ids=["instant", "timed"])
def test_node_holds_the_image_of_a_replica_that_starts_ready(settings):
    run = simulate([pods("xy", image=["small", "medium"], submit_s=5), service()], until=100, **settings)
    assert run.frames.start_delays["outcome"].tolist() == ["held", "fetched"]
    assert "start_ready" in run.manifest()


def test_replica_of_a_rollout_pulls_its_new_image():
    update = sim.WorkloadUpdate("web", at=100, labels={"image": "medium"}, max_surge=1, max_unavailable=0)
    run = simulate(service(3, startup=5), PULLS, nodes(cpu=8), updates=[update], until=300)
    assert run.frames.rollouts["end_s"].tolist() == [100 + 20 + 3 * 5]
    assert value(run, "unavailable_mean") == 0


def test_disruption_budget_does_not_protect_a_pending_pod():
    budget = sim.DisruptionBudget(name="web", workload="web", min_available=1)
    for at, is_blocked in (5, False), (15, True):
        health = sim.Health(budgets=[budget], drains=[sim.Drain(node="a", at=at)])
        run = simulate(service(), until=60, health=health, start_ready=False)
        assert value(run, "blocked_drains") == is_blocked


@pytest.mark.parametrize("kind", [sim.HorizontalAutoscaler, sim.ThresholdAutoscaler])
def test_autoscaler_ignores_a_pending_replica(kind):
    """The HPA would assume that a running pod without a sample uses its whole request, and keep both replicas."""
    slow = sim.ImagePulls("1G", delay="1h")
    update = sim.WorkloadUpdate("web", at=1, replicas=2)
    scaler = kind("web", 1, 2) if kind is sim.ThresholdAutoscaler else kind("web", 1, 2, [sim.Metric(utilization=50)])
    web = service(load=sim.Load(cpu=0.1))
    run = simulate(web, slow, nodes("ab", cpu=1), autoscalers=[scaler], updates=[update], until="20m")
    assert run.frames.pods["outcome"].tolist() == ["running", "removed"]


@pytest.mark.parametrize("settings", [{}, {"checkpoints": k8slab.Checkpoints(5)}], ids=str)
@pytest.mark.parametrize(("image", "overtakes"), [(None, True), ("small", True), ("large", False)])
def test_backfilling_counts_the_delay_of_a_candidate(image, overtakes, settings):
    workload = pods("xyz", cpu=[3, 4, 1], submit_s=[0, 1, 2], duration_s=[100, 10, 80], image=[None, "small", image])
    run = simulate(workload, queue="easy", **settings)
    assert (run.frames.pods["bound_s"][2] == 2) == overtakes
    assert run.frames.pods["bound_s"][1] == 100
    assert "unknown" not in run.wait_causes()["cause"].tolist()


def test_gang_starts_with_its_last_pod():
    run = simulate(pods("xyz", on="aba", gang=["g", "g", None], image=[None, "large", None]), cluster=nodes("ab"))
    assert ends(run) == [40, 40, 10]
    assert "30s for the image large" in run.explain("g").text


def test_undone_preemption_keeps_the_container():
    """The short job fits in place of the long one, but its anti-affinity to the replica rejects it."""
    term = '{"labelSelector": {"matchLabels": {"image": "small"}}, "topologyKey": "name"}'
    apart = f'{{"affinity": {{"podAntiAffinity": {{"requiredDuringSchedulingIgnoredDuringExecution": [{term}]}}}}}}'
    workload = pods("xy", cpu=3, submit_s=[0, 50], duration_s=[100, 5], function="f", spec=[None, apart])
    run = simulate([workload, service()], sim.ColdStarts(2), queue="srtf", until=200)
    assert ends(run)[0] == 102
    assert run.frames.start_delays["bound_s"].tolist() == [0]


def test_preempted_job_needs_a_new_container():
    workload = pods("xy", cpu=3, submit_s=[0, 50], duration_s=[100, 5], function=["f", "g"])
    assert ends(simulate(workload, sim.ColdStarts(2), queue="srtf")) == [102 + 2 + 5 + 2, 57]


def test_live_move_fetches_nothing_and_brings_the_items():
    workload = pods("xy", image="small", duration_s=[100, 10], submit_s=[0, 50], spec=[None, ON_B])
    steps = simulation(workload, cluster=nodes("ab"), policy="first-fit").start("completion", progress=False)
    assert not steps.advance(5).actions.move("x", "b", downtime=0)
    assert steps.advance(15).actions.move("x", "b", downtime=0)
    run = steps.finish()
    assert ends(run) == [110, 60]
    assert run.frames.start_delays[["outcome", "start_s"]].to_numpy().tolist() == [["fetched", 10], ["held", 50]]


def test_throttling_begins_at_the_start():
    run = simulate(pods("xy", cpu=2, image=[None, "small"], duration_s=20), usage=sim.Usage(cpu=2))
    # x has the node for 10 s. Both then run at half speed until x is done.
    assert ends(run) == pytest.approx([10 + 20, 30 + 10])


def test_replacement_of_a_spot_node_holds_nothing():
    spot = {"karpenter.sh/capacity-type": "spot"}
    machine = sim.InstanceType(name="m", resources={"cpu": 1, "memory": "4Gi"}, price_per_hour=1, labels=spot)
    group = sim.NodeGroup(name="pool", instance_type=machine, min_size=1, max_size=2)
    settings = {"autoscalers": [sim.ClusterAutoscaler(groups=[group])], "faults": [sim.SpotInterruptions(per_hour=2)]}
    run = simulate(service(), PULLS, sim.cluster_of([group]), until="3h", **settings)
    starts = run.frames.start_delays
    assert len(starts) > 1
    assert starts["node"].is_unique
    assert (starts["outcome"] == "fetched").all()


def test_image_locality_prefers_a_node_that_has_finished_a_pull():
    policy = k8slab.policy("kube-default").with_weight("ImageLocality", 100).with_ties("lowest")
    for arrival, node in (29, "a"), (31, "b"):
        workload = pods("xy", image="large", submit_s=[0, arrival], spec=[ON_B, None])
        assert simulate(workload, cluster=nodes("ab"), policy=policy).frames.pods["node"].tolist() == ["b", node]


@pytest.mark.parametrize("settings", [{}, {"queue": "fcfs"}], ids=str)
def test_estimate_is_the_delay_that_follows(settings):
    estimates = {}

    @k8slab.score_plugin
    def soonest(nodes, pod, score):
        score[:] = -nodes.start_delay_s(pod)
        estimates[pod.name] = -score.max()

    rng = np.random.default_rng(0)
    names = [f"p{number}" for number in range(40)]
    labels = {"image": rng.choice(["small", "medium;large"], 40), "function": rng.choice(["f", "g"], 40)}
    workload = pods(names, submit_s=np.sort(rng.integers(0, 20, 40)) * 15, **labels)
    delays = [sim.ImagePulls(PULLS.sizes, "100M", keep=20), sim.ColdStarts(2, keep=30)]
    run = simulate(workload, delays, nodes("abc", cpu=16), policy=soonest, **settings)
    actual = run.frames.start_delays.eval("start_s - bound_s").groupby(run.frames.start_delays["pod"]).first()
    assert actual.to_dict() == estimates
    assert actual.nunique() > 3


def test_estimate_is_zero_without_the_setting():
    @k8slab.score_plugin
    def soonest(nodes, pod, score):
        assert nodes.start_delay_s(pod).tolist() == [0, 0]
        score[:] = [0, 1]

    assert simulate(pods("x", image="small"), None, nodes("ab"), policy=soonest).frames.pods["node"].item() == "b"


def test_each_fetch_draws_its_delay_and_estimates_draw_nothing():
    seen = []

    @k8slab.score_plugin
    def looking(nodes, pod, score):
        seen.extend(nodes.start_delay_s(pod))
        score[:] = 0

    workload = pods([f"p{number}" for number in range(30)], function="f", submit_s=np.arange(30) * 100)

    def delays(**settings):
        run = simulate(workload, sim.ColdStarts(sim.Uniform(2, 6), keep=0), nodes("ab"), **settings)
        return run.frames.start_delays.eval("start_s - bound_s")

    drawn = delays()
    assert drawn.between(2, 6).all()
    assert drawn.nunique() == 30
    assert drawn.equals(delays(policy=looking))
    assert not drawn.equals(delays(seed=1))
    assert seen == pytest.approx([4] * 60, rel=0.02)


def test_reading_an_unwritten_output_warns():
    workload = pods("xy", outputs=["f=1G", None], inputs=[None, "f"])
    with pytest.warns(k8slab.InputWarning, match="before any pod had written"):
        simulate(workload, sim.FileTransfers(bytes_per_second="1G")).caveats()


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: sim.ImagePulls("1G"), "would take no time"),
        (lambda: sim.ImagePulls("500m", "1G"), "number of bytes"),
        (lambda: sim.ImagePulls({"other": "1G"}, "1G"), "size of 'small' is unknown"),
        (lambda: sim.ImagePulls("1G", "1G", held={"small": ["z"]}), "node 'z'"),
        (lambda: sim.ImagePulls("1G", "1G", evict=lambda age: age), "cannot fill the parameter 'age'"),
        (lambda: sim.ColdStarts(1), "no pod needs any container"),
        (lambda: sim.ColdStarts("soon"), "delay"),
        (lambda: [PULLS, PULLS], "at most one of each class"),
    ],
)
def test_invalid_setting_is_refused_before_the_run(make, message):
    with pytest.raises(InputError, match=message):
        simulation(pods("x", image="small"), make()).check()


@pytest.mark.parametrize("delay", [lambda: -1, lambda: float("nan"), lambda: 1 / 0])
def test_failing_function_is_named(delay):
    with pytest.raises(PluginError, match="ImagePulls: delay failed"):
        simulate(pods("x", image="small"), sim.ImagePulls("1G", delay=delay))


@pytest.mark.long
def test_node_can_fail_with_a_pod_that_was_bound_during_its_partition():
    web = sim.Deployment("web", {"cpu": 1}, labels={"function": "web"})
    events = [{"at": 10, "duration": 30, "node": "a", "effect": "partition"}, {"at": 30, "duration": 20, "node": "a"}]
    simulation = k8slab.Simulation(
        k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "8Gi"}),
        web,
        faults=[sim.ListedFailures(events=events)],
        updates=[sim.WorkloadUpdate("web", at=20, replicas=2)],
        start_delays=sim.ColdStarts("4s", "1m"),
    )
    assert simulation.run("2m").frames.availability["serving"].iloc[-1] == 2
