"""No bad design wins an experiment, a shipped suite or an environment without its catch in the text."""

import html
import re

import numpy as np
import pytest

import k8slab
from k8slab.datasets.suites.catalog import load_suite
from tests.support import bad_designs as bad
from tests.support.bad_designs import QUIET, nodes, pods

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]


def finding(metric, worse, better):
    """Return the pattern of a sentence that compares a metric, whichever variant is the baseline."""
    higher = f"higher with [^.]*[ (]{worse} against {better}|\\b{worse} with bad, against {better}"
    lower = f"lower with [^.]*[ (]{better} against {worse}"
    return rf"{metric} is [^.]*({higher}|{lower})\b"


ONE_JOB_MORE = "|".join(
    ["1 more job unfinished", finding("(failed jobs|jobs unfinished)", 1, 0), finding("jobs unfinished", 4, 3)]
)
# Each design has its catch, as a trade-off or as a finding, and a word of the heading that a table must have.
CATCHES = {
    "refusing": (
        f"4 more pods (unplaced|unscheduled)|good places all pods|{finding('pods never scheduled', 4, 0)}",
        "placed|never scheduled",
    ),
    "evicting": (f"evicts 4 more running pods|{finding('pods evicted', 4, 0)}", "evict"),
    "overfilling": (r"placement is impossible", "overfilled"),
    "starving": (ONE_JOB_MORE, "unfinished"),
    "rejecting": (ONE_JOB_MORE, "unfinished|never scheduled"),  # Of these equal columns, a table has one.
    "never scaling": (
        r"[89]\d percentage points to the (unserved load|CPU demand above requests)",
        "overload|above requests|unserved load",
    ),
}
POLICIES = {"refusing": bad.REFUSING, "evicting": bad.EVICTING, "overfilling": bad.OVERFILLING}
QUEUES = {"starving": (bad.STARVING, bad.one_wide_job), "rejecting": (bad.REJECTING, bad.two_tenants)}
MIXED_GPU_INPUT = "gpu:pods without GPUs fit only the large nodes"
CASES = [
    *((kind, design) for kind in ("compare", "sweep of placements") for design in POLICIES),
    *((kind, design) for kind in ("sweep", "grid", "counterfactual") for design in CATCHES),
    *(("replay", design) for design in QUEUES),
    ("backtest", "never scaling"),
]


def study(kind, design, names, seeds):
    """Return the result, and a metric in which the bad design is ahead."""
    if design in POLICIES:
        cluster, workload = bad.half_full_cluster(), pods(priority=10)
        simulation = k8slab.Simulation(cluster, workload)
        setting, metric = "policy", "nodes_occupied_mean"
        options = {"good": "kube-default", "bad": POLICIES[design]}
    elif design in QUEUES:
        queue, inputs = QUEUES[design]
        cluster, workload = inputs()
        simulation = k8slab.Simulation(cluster, workload)
        setting, metric = "queue", "jct_mean"
        options = {"good": "easy", "bad": queue}
    else:
        simulation = bad.service()
        setting, metric = "autoscalers", "cpu_requested_mean"
        options = {"good": [bad.HPA], "bad": [bad.NEVER_SCALING]}
    variants = {name: options[name] for name in names}

    def run(variant, seed, site=None):
        return simulation.replaced(**{setting: variants[variant]}, seed=seed).run("1h", progress=False)

    def place(variant, seed):
        return k8slab.schedule(cluster, workload, variants[variant], seed=seed)

    match kind:
        case "compare":
            return k8slab.compare(cluster, workload, variants, seeds, **QUIET), "nodes_used"
        case "sweep of placements":
            return k8slab.sweep(place, {"variant": names}, seeds, **QUIET), "nodes_used"
        case "replay":
            return k8slab.replay(workload, cluster, [*variants.values()], until="1h", seeds=seeds, **QUIET), metric
        case "backtest":
            return k8slab.backtest(simulation, variants, until="1h", seeds=seeds, **QUIET), "cpu_requested_percent"
        case "counterfactual":
            return run(names[0], 0).counterfactual(**{setting: variants[names[1]]}, seeds=seeds, **QUIET), metric
    grid = {"site": ["x", "y"], "variant": names} if kind == "grid" else {"variant": names}
    return k8slab.sweep(run, grid, seeds, **QUIET), metric


def assert_shown(result, catch, column):
    for text in (result.text, result._repr_html_(), result._report_html()):
        assert re.search(catch, " ".join(html.unescape(text).split())), result.text
    for table in (result.table().to_string(), result.to_latex()):
        assert re.search(column.replace(" ", r"\W+"), table), table


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("names", "seeds"), [(["good", "bad"], 1), (["bad", "good"], 2)], ids=["last", "first"])
@pytest.mark.parametrize(("kind", "design"), CASES)
def test_bad_design_has_its_catch_in_every_experiment(kind, design, names, seeds, undrawn, tmp_path):
    result, metric = study(kind, design, names, seeds)
    assert_shown(result, *CATCHES[design])
    baseline = {"variant": names[1]} if kind == "grid" else result.trials.keys.iloc[1, 0]
    assert_shown(result.focus(metric, baseline), *CATCHES[design])
    if seeds == 1:
        result.save(tmp_path)
        assert re.search(CATCHES[design][0], k8slab.load(tmp_path).text)


def first_input(name):
    suite = load_suite(name)
    return suite.select(next(iter(suite.inputs)))


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("name", ["gpu", "packing", "services"])
def test_overfilling_policy_loses_a_suite(name, undrawn):
    suite = MIXED_GPU_INPUT if name == "gpu" else first_input(name)
    result = k8slab.compare(suite=suite, policies=[bad.OVERFILLING, "best-fit"], seeds=2, **QUIET)
    for shown in (result, result.focus("placed")):
        assert shown.ranked() == ["best-fit", "bad"]
        assert shown.summary()["wins"].iloc[1] == 0
        assert_shown(shown, *CATCHES["overfilling"])


def test_suite_of_only_overfilling_policies_has_no_win():
    policies = [bad.OVERFILLING, k8slab.policy("first-fit").without("NodeResourcesFit")]
    result = k8slab.compare(suite=first_input("packing"), policies=policies, seeds=2, **QUIET)
    assert result.summary()["wins"].tolist() == [0, 0]
    assert "impossible" in result.text


@k8slab.node_filter
def only_gpu_pods(node, pod):
    return pod.gpu_milli > 0


def test_refusing_policy_wins_a_suite_only_with_its_catch(undrawn):
    policies = {"bad": bad.BEST_FIT.with_filter(only_gpu_pods), "best-fit": "best-fit"}
    result = k8slab.compare(suite=MIXED_GPU_INPUT, policies=policies, seeds=6, **QUIET)
    placed = result.frame.groupby("policy")["placed"].mean()
    assert result.ranked()[0] == "bad"
    assert_shown(result, f"bad leaves {placed['best-fit'] - placed['bad']:.2g} more pods unplaced", "pods placed")


def first_job_only(jobs, capacity):
    for job in jobs[1:]:
        capacity.reject(job)
    return {job: job.pods for job in jobs[:1]}


@pytest.mark.ci_cases(1)
@pytest.mark.compiled
@pytest.mark.parametrize("name", ["queues-v1", "queues-v2"])
def test_rejecting_queue_loses_a_suite(name):
    queues = [k8slab.QueuePolicy(allocate=first_job_only, name="bad"), "easy"]
    result = k8slab.replay(suite=first_input(name), queues=queues, seeds=1, **QUIET)
    assert result.ranked() == ["easy", "bad"]
    assert "bad left out more pods or jobs" in result.text
    assert "jobs unfinished" in result.table()


def test_autoscaler_that_never_scales_loses_the_suite():
    result = k8slab.backtest(suite=first_input("autoscaling"), autoscalers={"bad": bad.NEVER_SCALING}, **QUIET)
    assert result.ranked()[-1] == "bad"
    assert "of the load unserved" in result.text


def environment(name, **settings):
    return pytest.importorskip("gymnasium").make(f"k8slab.envs:k8slab/{name}", **settings).unwrapped


def episode_return(env, act):
    env.reset(seed=0)
    total, is_over = 0.0, False
    while not is_over:
        _, reward, terminated, truncated, _ = env.step(act())
        total, is_over = total + reward, terminated or truncated
    return total


def test_agent_that_starts_nothing_waits_until_all_jobs_could_have_run():
    table = {"pod": ["service", "a", "b"], "cpu": [1, 4, 4], "memory": "1Gi", "submit_s": [0, 3600, 3600]}
    workload = k8slab.Workload.from_frame(table | {"duration_s": [np.nan, 7200, 7200]})
    env = environment("JobQueue-v0", cluster=nodes(1, cpu=5), workload=workload)
    assert episode_return(env, env.baseline_action) == pytest.approx(-2)
    assert episode_return(env, lambda: env.slots) == pytest.approx(-8)


@pytest.mark.parametrize("replicas", [0, 1])
def test_agent_that_never_scales_is_behind_the_baseline(replicas):
    env = environment("Autoscaling-v0", until="1h")
    assert episode_return(env, lambda: replicas) < episode_return(env, env.baseline_action)


def test_agent_cannot_overfill_a_node():
    env = environment("Placement-v0", cluster=nodes(2), workload=pods(8))
    assert episode_return(env, lambda: 0) <= episode_return(env, env.baseline_action) == 100
