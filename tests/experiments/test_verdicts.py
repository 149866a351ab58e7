"""No verdict goes beyond the evidence: unseen failures, unfinished jobs, hidden harms and unequal periods."""

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Energy
from k8slab.analysis.trials.contrast import Clarity
from tests.support.answers import finding

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.InputWarning")
QUIET = {"workers": 1, "progress": False}
RARE = [sim.NodeFailures(mtbf="1000d", repair="1h")]


def nodes(count=1, cpu=4):
    return k8slab.Cluster.from_frame({"node": [f"n{i}" for i in range(count)], "cpu": cpu, "memory": "16Gi"})


def jobs(durations_s, cpu=4, **columns):
    names = [f"j{i}" for i in range(len(durations_s))]
    return k8slab.Workload.from_frame({"pod": names, "duration_s": durations_s, "cpu": cpu, "memory": "1Gi", **columns})


def web(replicas, **settings):
    return sim.Deployment("web", {"cpu": 1}, replicas=replicas, **settings)


def designs(trial, metric, **question):
    return k8slab.sweep(trial, {"design": ["old", "new"]}, 6, metric=metric, **QUIET, **question)


# -- failures that no run drew


def replicas_under(faults, **settings):
    def trial(design, seed):
        return k8slab.Simulation(nodes(3), web(3 if design == "old" else 1), faults=faults, seed=seed).run("1m")

    return designs(trial, "downtime_percent", **settings)


@pytest.mark.long
def test_harm_that_no_failure_caused_is_not_distinguishable(tmp_path, undrawn):
    fresh = replicas_under(RARE, out=tmp_path)
    for result in fresh, k8slab.load(tmp_path):
        (row,) = result.differences().itertuples()
        assert (row.verdict, row.difference) == ("not distinguishable", 0)
        assert result.differences()[["low", "high"]].isna().all(axis=None)
        assert "rare failure" in result.text
        assert not result.trials.seed_independent.any()
    assert fresh.differences(metric="nodes_ready_mean")["verdict"].tolist() == ["equal"]


@pytest.mark.long
def test_harm_that_cannot_occur_is_equal_and_exact():
    result = replicas_under([])
    assert result.differences()["verdict"].tolist() == ["equal"]
    assert result.trials.seed_independent.all()


def plain_sweep(faults):
    def trial(design, seed):
        return {"lost": k8slab.Simulation(nodes(), web(1), faults=faults, seed=seed).run("1m").metrics["restarts"][0]}

    return designs(trial, "lost")


def backtest(faults):
    scalers = {f"up to {most}": sim.HorizontalAutoscaler("web", 1, most) for most in (1, 2)}
    simulation = k8slab.Simulation(nodes(), web(1), faults=faults)
    return k8slab.backtest(simulation, scalers, until="1m", seeds=2, metric="downtime_percent", **QUIET)


def counterfactual(faults):
    run = k8slab.Simulation(nodes(), web(1), faults=faults).run("1m")
    return run.counterfactual("best-fit", seeds=2, **QUIET).focus("downtime_percent")


def replay(faults):
    return k8slab.replay(jobs([10]), nodes(), faults=faults, seeds=6, metric="job_requeues", **QUIET)


@pytest.mark.long
@pytest.mark.parametrize("study", [plain_sweep, backtest, counterfactual, replay])
def test_runs_that_draw_failures_are_never_exact(study, tmp_path, undrawn):
    fresh = study(RARE)
    fresh.save(tmp_path)
    for result in fresh, k8slab.load(tmp_path):
        assert not result.trials.seed_independent.any()
        assert result.differences()["verdict"].tolist() == ["not distinguishable"]
    assert study([]).trials.seed_independent.all()


# -- unfinished jobs


def test_job_that_the_limit_cuts_off_counts_with_its_earliest_end():
    # At 150 s, the second job has 50 s left, and the third has not started. So they end at 200 and 250 s or later.
    metrics = k8slab.Simulation(nodes(), jobs([100, 100, 100]), queue="fcfs").run(150).metrics
    expected = {"jct_mean": 550 / 3, "jct_max": 250, "makespan": 250, "wait_max": 150, "total_wait_mean": 250 / 3}
    assert {name: metrics[name][0] for name in expected} == pytest.approx(expected)
    assert metrics["jobs_completed"][0] == 1
    assert "jobs_stranded" not in metrics


def test_earliest_end_allows_for_speeds():
    run = k8slab.Simulation(nodes(), jobs([400]), queue="fcfs", speed=lambda job: 4.0).run(50)
    assert run.metrics["jct_mean"][0] == pytest.approx(100)


def test_endless_and_too_large_jobs_have_no_earliest_end():
    run = k8slab.Simulation(nodes(), jobs([None, 500, 10], cpu=[1, 100, 1]), queue="easy").run(50)
    assert run.metrics["jct_max"][0] == 10


def short_only(waiting, capacity):
    return dict.fromkeys([job for job in waiting if job.duration_s < 100][:1], 1)


def test_stranded_jobs_are_counted():
    queue = k8slab.QueuePolicy(allocate=short_only)
    metrics = k8slab.Simulation(nodes(), jobs([900, 60]), queue=queue).run("completion").metrics
    assert (metrics["jobs_stranded"][0], metrics["jct_mean"][0]) == (1, 60)


@pytest.mark.long
@pytest.mark.parametrize("metric", ["jct_mean", "wait_p95", "makespan"])
def test_queue_that_strands_more_jobs_is_not_ranked(metric):
    queues = {"all": "fcfs", "short": k8slab.QueuePolicy(allocate=short_only)}
    result = k8slab.replay(jobs([900, 60, 60]), nodes(), queues, metric=metric, **QUIET)
    assert result.differences()["verdict"].tolist() == ["not ranked"]
    assert result.trials.omissions(metric).ranked.tolist() == [True, False]
    assert (finding(result).variant, finding(result).clarity) == ("short", Clarity.NOT_RANKED)
    assert "1 stranded job with short" in result.text
    assert result.differences(metric="jobs_completed")["verdict"].tolist() == ["lower"]


@pytest.mark.long
def test_variants_that_strand_as_many_jobs_are_compared():
    def trial(endless, queue, seed):
        table = jobs([None if endless else 10, 100, 10, 10], cpu=[1, 3, 3, 4], arrival_s=[0, 1, 1, 500])
        return k8slab.Simulation(nodes(), table, queue=queue).run("completion")

    result = k8slab.sweep(trial, {"endless": [False, True], "queue": ["fcfs", "sjf"]}, 6, **QUIET)
    assert result.means("jobs_stranded")["jobs_stranded"].tolist() == [0, 0, 1, 1]
    assert result.differences({"queue": "fcfs"}, "jct_mean")["verdict"].tolist() == ["lower", "lower"]
    assert set(result.differences({"endless": False}, "jct_mean")["verdict"]) == {"not ranked"}


# -- guardrails


class FollowReady:
    period = "15s"

    def reconcile(self, cluster, actions):
        actions.scale("web", cluster.workload("web").ready)


class Cordon:
    period = "1m"

    def reconcile(self, cluster, actions):
        actions.cordon("n1")


def scaled_down(design, seed=0):
    faults = [sim.ListedFailures(events=[{"at": "1m", "node": "n1"}])]
    controllers = [FollowReady()] * (design == "new")
    return k8slab.Simulation(nodes(2), web(4), faults=faults, controllers=controllers, seed=seed).run("10m")


def cordoned(design, seed=0):
    controllers = [Cordon()] * (design == "new")
    return k8slab.Simulation(nodes(2), web(2), policy="first-fit", controllers=controllers, seed=seed).run("10m")


def deadlines(design, seed):
    table = pd.DataFrame({"job": [1, 2], "submit_s": 0, "duration_s": [100, 10], "cpu": 1, "deadline_s": [105, 500]})
    return k8slab.Simulation(
        *k8slab.load_trace(table).pool(processors=1), queue="sjf" if design == "new" else "fcfs"
    ).run("completion")


def drains(design, seed):
    budget = sim.DisruptionBudget(name="web", workload="web", max_unavailable=int(design == "old"))
    health = sim.Health(budgets=[budget], drains=[sim.Drain(node="n0", at="1m")])
    return k8slab.Simulation(nodes(2), web(2, startup="60s"), health=health, seed=seed).run("5m")


def rollouts(design, seed):
    updates = [sim.WorkloadUpdate("web", at="1m", restart=True)]
    return k8slab.Simulation(nodes(1 + (design == "old"), cpu=3), web(3), updates=updates, seed=seed).run("20m")


def stores(design, seed):
    store = sim.Store(members=1, losses=[{"at": "1m", "duration": "2m", "members": 1}] * (design == "new"))
    return k8slab.Simulation(nodes(1 + (design == "old")), web(1), store=store, seed=seed).run("5m")


def test_replicas_that_are_no_longer_desired_are_given_up():
    assert scaled_down("new").metrics["replicas_given_up"] == (2, "count")
    assert "replicas_given_up" not in scaled_down("old").metrics


def test_cordoned_capacity_is_a_share_of_the_time_and_the_cpu():
    assert cordoned("new").metrics["cordoned_percent"][0] == pytest.approx(50 * 9 / 10)
    assert "cordoned_percent" not in cordoned("old").metrics


@pytest.mark.long
@pytest.mark.parametrize(
    ("trial", "metric", "better", "loss"),
    [
        (deadlines, "jct_mean", None, "misses 1 more deadline"),
        (drains, "unavailable_mean", None, "leaves 1 more drain blocked"),
        (rollouts, "nodes_ready_mean", None, "leaves 1 more rollout stuck"),
        (stores, "nodes_ready_mean", None, "to the time without a store leader"),
        (scaled_down, "recovery_mean", None, "gives up 2 more lost replicas"),
        (cordoned, "cpu_requested_mean", "higher", "cordons 45 percentage points more of the capacity"),
    ],
)
def test_text_names_the_harm_of_a_winner(trial, metric, better, loss):
    assert loss in designs(trial, metric, better=better).text


@pytest.mark.long
def test_cordons_matter_only_beside_a_utilization():
    assert "cordoned capacity (%)" in designs(cordoned, "cpu_requested_mean").table()
    assert "cordoned capacity (%)" not in designs(cordoned, "pending_mean").table()


# -- one period

# The node has 300 W when idle, and 1,000 W with the job of one hour. The intensity falls from 500 to 100 after 2 hours.
POWER = {"node_type": ["*"], "idle_watts": 300, "max_watts": 1000}
CARBON = {"time": [0, 7200], "carbon_intensity": [500, 100]}
LATE = k8slab.QueuePolicy(
    allocate=lambda jobs, capacity: {job: 1 for job in jobs if capacity.now_s >= 7200}, every="1h"
)
QUEUES = {"now": "fcfs", "late": LATE}


def by_replay(simulation, until="completion"):
    settings = {"reporters": simulation.reporters, "until": until, "seeds": 2}
    return k8slab.replay(jobs([3600]), nodes(), QUEUES, **settings, **QUIET)


def by_sweep(simulation, until="completion"):
    return k8slab.sweep(lambda queue, seed: simulation.replaced(queue=queue).run(until), {"queue": QUEUES}, 2, **QUIET)


def by_counterfactual(simulation):
    return simulation.replaced(queue="fcfs").run("completion").counterfactual(queue=LATE, seeds=2, **QUIET)


@pytest.mark.long
@pytest.mark.parametrize("study", [by_replay, by_sweep, by_counterfactual])
def test_energy_and_carbon_cover_the_longest_run(study):
    means = study(k8slab.Simulation(nodes(), jobs([3600]), reporters=[Energy(POWER, CARBON)])).means()
    assert means["energy"].tolist() == pytest.approx([1.6, 1.6])
    assert means["carbon"].tolist() == pytest.approx([0.5 + 0.15 + 0.03, 0.3 + 0.1])


@pytest.mark.long
@pytest.mark.parametrize(("parts", "power"), [([web(1)], {}), ([], {"empty_watts": 20})], ids=["service", "sleep"])
def test_totals_equal_those_of_runs_of_one_length(parts, power):
    simulation = k8slab.Simulation(nodes(2), [jobs([3600]), *parts], reporters=[Energy(POWER | power, CARBON)])
    extended, fixed = (by_sweep(simulation, until).frame[["energy", "carbon"]] for until in ("completion", "3h"))
    assert extended.to_numpy() == pytest.approx(fixed.to_numpy())


@pytest.mark.long
@pytest.mark.parametrize(("min_size", "hours"), [(1, 3), (0, 1)])
def test_cost_goes_on_only_for_nodes_that_stay(min_size, hours):
    group = sim.NodeGroup(
        name="g", instance_type=sim.InstanceCatalogue.example()["general-8"], min_size=min_size, max_size=1, initial=1
    )
    scaler = sim.ClusterAutoscaler(groups=[group])

    def trial(duration_s, seed):
        return k8slab.Simulation(sim.cluster_of([group]), jobs([duration_s]), autoscalers=[scaler]).run("completion")

    short, long = k8slab.sweep(trial, {"duration_s": [3600, 10800]}, 1, **QUIET).frame.itertuples()
    assert (short.node_hours, long.node_hours) == pytest.approx((hours, 3))
    assert short.cost == pytest.approx(long.cost * hours / 3)


# -- frames


@pytest.mark.long
def test_column_of_mixed_values_is_text(tmp_path, undrawn):
    grid = {"limit": [None, 2], "size": [1, 2.5]}
    fresh = k8slab.sweep(lambda limit, size, seed: limit or 0, grid, 1, out=tmp_path, **QUIET)
    for result in fresh, k8slab.load(tmp_path):
        assert result.frame[["limit", "size"]].to_numpy().tolist() == [["None", 1], ["None", 2.5], ["2", 1], ["2", 2.5]]
        assert result.differences({"limit": 2})["difference"].tolist() == [-2, -2]


# -- waits that no seed showed


def stream_on(count, arrivals, seed=0):
    stream = sim.PodStream("batch", jobs([1]), arrivals, "1s")
    return k8slab.Simulation(nodes(count), [stream, web(1)], seed=seed).run("10m")


@pytest.mark.long
def test_wait_that_no_random_arrival_caused_is_not_distinguishable(tmp_path, undrawn):
    def trial(design, seed):
        return stream_on(3 if design == "old" else 2, sim.Poisson(every="4m"), seed)

    fresh = designs(trial, "waiting_mean", out=tmp_path)
    for result in fresh, k8slab.load(tmp_path):
        verdicts = result.differences(metric=["waiting_mean", "pending_p50", "restarts"])["verdict"]
        assert verdicts.tolist() == ["not distinguishable", "not distinguishable", "equal"]
        assert "other seeds could change that" in result.text
    own = designs(lambda design, seed: {"delay": trial(design, seed).metrics["waiting_mean"][0]}, "delay")
    assert own.differences()["verdict"].tolist() == ["not distinguishable"]


@pytest.mark.long
def test_counterfactual_keeps_an_unseen_wait_open(tmp_path, undrawn):
    fresh = stream_on(3, sim.Poisson(every="4m")).counterfactual(policy="best-fit", seeds=6, **QUIET)
    fresh.save(tmp_path)
    for result in fresh, k8slab.load(tmp_path):
        assert result.trials.differences_from(None, "waiting_mean")["verdict"].tolist() == ["not distinguishable"]


@pytest.mark.long
def test_wait_without_random_inputs_is_equal():
    def trial(design, seed):
        return k8slab.Simulation(nodes(2 if design == "old" else 1), jobs([10]), seed=seed).run("1m")

    assert designs(trial, "waiting_mean").differences()["verdict"].tolist() == ["equal"]


# -- workflows that are too large

CLUSTERS = {"wide": (16, "8Gi"), "wider": (17, "8Gi"), "deep": (4, "64Gi")}


def workflows_on(cluster, seed=0):
    """The long workflow needs a wide node, and the short one a deep node."""
    names = ["long", "short", "both"]
    sizes = {"cpu": [16, 1, 1], "memory": ["1Gi", "64Gi", "1Gi"]}
    pods = k8slab.Workload.from_frame({"pod": names, "workflow": names, "duration_s": [1000, 10, 10], **sizes})
    cpu, memory = CLUSTERS[cluster]
    node = k8slab.Cluster.from_frame({"node": ["a"], "cpu": cpu, "memory": memory})
    return k8slab.Simulation(node, pods, queue="fcfs", seed=seed).run("completion")


@pytest.mark.long
def test_only_variants_that_omit_the_same_workflows_are_ranked(tmp_path, undrawn):
    fresh = k8slab.sweep(
        workflows_on, {"cluster": list(CLUSTERS)}, 6, metric="workflow_jct_mean", out=tmp_path, **QUIET
    )
    for result in fresh, k8slab.load(tmp_path):
        assert result.differences()["verdict"].tolist() == ["lower", "not ranked"]
        assert "cannot be compared" in result.text
        rows = result.table().set_index("cluster")[["difference", "verdict"]]
        assert rows.loc["deep"].tolist() == ["n/a", "not ranked"]
        assert rows.loc["wider"].tolist() == ["-500", "lower (exact)"]
    assert "not significant" not in fresh.plot().figure.get_supxlabel()


@pytest.mark.long
def test_counterfactual_does_not_rank_other_workflows(tmp_path, undrawn):
    fresh = workflows_on("wide").counterfactual(cluster=workflows_on("deep").simulation.cluster, seeds=2, **QUIET)
    fresh.save(tmp_path)
    for result in fresh, k8slab.load(tmp_path):
        assert result.trials.differences_from(None, "workflow_jct_mean")["verdict"].tolist() == ["not ranked"]
        assert result.frame.set_index("metric").loc["workflow_jct_mean", "verdict"] == "not ranked"
        focused = result.focus("workflow_jct_mean")
        assert finding(focused).clarity is Clarity.NOT_RANKED
        for table in focused.table(), result.table("workflow_jct_mean"):
            assert table[["difference", "verdict"]].iloc[-1].tolist() == ["n/a", "not ranked"]
