"""The methods of a grid or a backtest state each setting once, and the warnings of their runs are issued once."""

import threading
import warnings
from itertools import permutations

import numpy as np
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from k8slab.analysis.methods.clauses import Clause, clause, statements
from k8slab.analysis.methods.policy_text import policy_sentence
from k8slab.analysis.methods.seeded_clauses import SeededClauses
from k8slab.analysis.methods.varied_settings import varied_sentences

QUIET = {"workers": 1, "progress": False}


def merged(clauses, **grid):
    (first, firsts), (second, seconds) = grid.items()
    return varied_sentences([first, second], {(a, b): clauses(a, b) for a in firsts for b in seconds})


def had(*texts):
    return [Clause("X had", text.split()[0], text) for text in texts if text]


@pytest.mark.parametrize(
    ("sentence", "expected"),
    [
        (lambda a, b: f"It took {a} s, and had 3 disks.", "It took 1 or 2 s (set by a), and had 3 disks."),
        (lambda a, b: f"It took {a} s (exponential).", "It took 1 or 2 s (set by a; exponential)."),
        (lambda a, b: f"{a}0 nodes had 4 cores.", "10 or 20 nodes (set by a) had 4 cores."),
        (lambda a, b: f"We used {b}.", "We used on or off (set by b)."),
        (lambda a, b: f"It had {a} node{'s' * (a != '1')}.", "It had 1 or 2 nodes (set by a)."),
        (lambda a, b: f"X ({a}, {b}).", "X (1 or 2 (set by a), on or off (set by b))."),
        (lambda a, b: f"It is {len(b)}.", "It is 2 (b=on) or 3 (b=off)."),
        (
            lambda a, b: f"It is {int(a) + len(b)}.",
            "It is 3 (a=1 at b=on), 4 (a=1 at b=off or a=2 at b=on) or 5 (a=2 at b=off).",
        ),
    ],
)
def test_setting_is_stated_once_with_the_parameters_that_change_it(sentence, expected):
    assert merged(lambda a, b: statements([sentence(a, b)]), a="12", b=["on", "off"]) == [expected]


def test_each_value_names_its_variants_and_appears_once():
    grace = {"stock": 50, "K3s": 40, "mine": 40}
    assert varied_sentences(["x"], {(name,): had("p 1", f"grace {value} s") for name, value in grace.items()}) == [
        "X had p 1 and grace 50 s (stock) or 40 s (K3s or mine)."
    ]


def test_named_variants_that_differ_in_several_values_of_a_setting_get_their_own_sentences():
    limits = {"fast": "limit 4 pods per 15 s", "slow": "limit 2 pods per 60 s"}
    assert varied_sentences(["x"], {(name,): had("p 1", text) for name, text in limits.items()}) == [
        "X had p 1.",
        "With x=fast, x had limit 4 pods per 15 s.",
        "With x=slow, x had limit 2 pods per 60 s.",
    ]


def test_values_in_another_order_than_their_parameter_name_their_variants():
    values = {("1", "off"): 5, ("2", "on"): 7, ("2", "off"): 5}
    (_, sentence) = merged(
        lambda a, b: had("p 1", f"q {values[a, b]}" if (a, b) in values else ""), a="12", b=["on", "off"]
    )
    assert sentence.endswith("x had q 5 (b=off) or 7 (b=on).")


def test_values_of_some_numeric_variants_name_them():
    assert merged(lambda a, b: had("p 1", f"q {a}0" * (a != "1")), a="123", b=["on"]) == [
        "X had p 1.",
        "With a=2 or 3, x had q 20 (a=2) or 30 (a=3).",
    ]


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        (["p 9 s", "p 9 s"], "X had p 9 s."),
        (["p 9 s of 2", "p 1,200 s of 2", "p 10 s of 2"], "X had p 9 to 1,200 s of 2 (varied by seed)."),
        (["p 4, sha256 0a", "p 4, sha256 1b"], "X had p 4 (varied by seed)."),
        (["p 9 s", "p 1 min", "p 8 s"], "X had p 9 s (varied by seed, and shown for the first seed)."),
        (["p 1 or 2", "p 3 or 4"], "X had p 1 or 2 (varied by seed, and shown for the first seed)."),
        (["p of a", "p of b"], "X had p of a (varied by seed, and shown for the first seed)."),
    ],
)
def test_setting_that_varies_by_seed_has_its_range_in_any_order_of_the_runs(texts, expected):
    for first, *others in permutations((run, [clause("X had", "p", text)]) for run, text in enumerate(texts)):
        seeded = SeededClauses(*first)
        for run in others:
            seeded.add(*run)
        assert varied_sentences(["a"], {("1",): seeded.clauses()}) == [expected]


def test_scores_are_named_by_their_difference_from_kube_default():
    sentence = policy_sentence(k8slab.policy("kube-default").with_weight("ImageLocality", 4).arguments())
    assert "has the scores of kube-default with ImageLocality (weight = 4); the default filters" in sentence


def test_input_of_some_variants_names_them_once():
    sentences = merged(lambda a, b: had(f"p {a}0", "q 3") * (b == "on"), a="12", b=["on", "off"])
    assert sentences == ["With b=on, x had p 10 or 20 (set by a) and q 3."]


@pytest.mark.long
def test_methods_of_derived_policies_list_no_combination():
    cluster, pods = k8slab.Cluster.synthetic(2), k8slab.Workload.synthetic(2)

    def place(name, percent, seed):
        return k8slab.schedule(cluster, pods, k8slab.policy(name).sampled(percent), order=[1, 0])

    grid = {"name": ["best-fit", "most-allocated"], "percent": [20, 50]}
    methods = k8slab.sweep(place, grid, seeds=1, **QUIET).methods()
    assert "node sampling (percentage = 20 or 50 (set by percent), " in methods
    assert "Pods arrived in an order that we set." in methods
    assert "(name, percent)" not in methods


@pytest.mark.long
def test_answer_and_table_say_that_a_slow_disk_counts_as_an_outage():
    def trial(factor, seed):
        lab = raft.RaftLab(3, seed, disk=raft.DiskModel(sync="2ms", stall="50ms"))
        write = raft.Request("900ms", client=1, kind="put", key="k", value=1)
        return lab.run(raft.SlowDisk("800ms", raft.LEADER, factor), write, until="1500ms")

    slow, fast = (
        k8slab.sweep(trial, {"factor": [1, factor]}, seeds=1, metric="without_leader_max_ms", **QUIET)
        for factor in (50, 2)
    )
    assert all("during a disk sync of over 50 ms." in text for text in (slow.text, slow.to_latex(), fast.methods()))
    assert "disk sync" not in fast.text


@pytest.mark.long
def test_answer_says_how_a_run_without_a_leader_counts():
    def trial(until, seed):
        return raft.RaftLab(3, seed).run(until=until)

    short, enough = (
        k8slab.sweep(trial, {"until": [until, "2s"]}, seeds=1, metric="without_leader_max_ms", **QUIET).text
        for until in ("10ms", "1s")
    )
    assert "No leader was elected" in short
    assert "elected no leader" not in enough


@pytest.mark.long
def test_methods_say_what_the_pods_of_each_workload_used():
    web = sim.Deployment("web", {"cpu": 1}, load=sim.Load(cpu=1))
    cache = sim.Deployment("cache", {"cpu": 1, "memory": "1Gi"})
    methods = k8slab.Simulation(k8slab.Cluster.synthetic(1), [web, cache], usage="workloads").run("1m").methods()
    assert "pods of web shared its CPU load equally. The pods of cache used 60 % of their CPU requests." in methods
    assert "The pods of cache used 80 % of their memory requests." in methods


def test_default_is_stated_if_another_variant_changes_it():
    unchanged = [Clause("X had", "q", "q 7", is_default=True), Clause("Y had", "", "the default settings")]
    by_variant = {
        ("1",): [*had("p 1 s"), *unchanged],
        ("5",): [Clause("X had", "", "the default settings"), Clause("X had", "p", "p 5 s", True), *unchanged],
    }
    assert varied_sentences(["a"], by_variant) == ["X had p 1 or 5 s (set by a).", "Y had the default settings."]


@pytest.mark.long
def test_methods_of_a_healer_give_node_sizes_the_default_detector_and_what_depends_on_the_seed():
    nodes = k8slab.Cluster.from_frame({"node": ["a", "b", "c"], "cpu": [8, 8, 4], "memory": "32Gi"})

    def trial(grace, seed):
        health = sim.Health(detector=sim.LeaseMonitor(grace=grace)) if grace < 50 else None
        web = sim.Deployment("web", {"cpu": 1}, replicas=2 + seed)
        faults = [sim.ListedFailures(events=[{"at": "1m", "node": "a"}])]
        return k8slab.Simulation(nodes, web, faults=faults, health=health, seed=seed).run("10m")

    methods = k8slab.sweep(trial, {"grace": [20, 50]}, seeds=2, **QUIET).methods()
    assert "with 3 nodes. Of these, 1 had 4 cores and 32 GiB, and 2 had 8 cores and 32 GiB." in methods
    assert "We injected an outage of node a at 1 min for the rest of the run." in methods
    assert "a node monitor grace period of 20 or 50 s (set by grace) and a check every 5 s." in methods
    assert "tolerated a failed node for 300 s." in methods
    assert "The Deployment web had 2 to 3 replicas (varied by seed) and requests of 1 core" in methods


@pytest.mark.long
def test_sweep_names_the_built_in_policy_of_loaded_runs(tmp_path):
    def trial(policy, seed):
        web = sim.Deployment("web", {"cpu": 1})
        run = k8slab.Simulation(k8slab.Cluster.synthetic(2), web, policy=policy, seed=seed).run("1m")
        run.save(tmp_path / policy)
        return k8slab.load(tmp_path / policy)

    result = k8slab.sweep(trial, {"policy": ["best-fit", "first-fit"]}, seeds=1, **QUIET)
    assert "The scheduler used the policy best-fit or first-fit (set by policy)." in result.methods()


@pytest.mark.long
def test_run_without_pods_has_no_placed_share_and_does_not_fail():
    def trial(pods, seed):
        return k8slab.schedule(k8slab.Cluster.synthetic(2), k8slab.Workload.synthetic(2).take(np.arange(pods)))

    result = k8slab.sweep(trial, {"pods": [0, 2]}, seeds=1, **QUIET)
    assert result.failures.empty
    np.testing.assert_equal(result.to_frame()["placed_percent"].tolist(), [np.nan, 100.0])


def test_many_values_and_many_wordings_are_shortened():
    values = [str(number) for number in range(1, 21)]
    sentences = merged(lambda a, b: statements([f"It is {a}.", f"It is {'x' * int(a)}."]), a=values, b=["on"])
    assert sentences[:2] == ["It is 1, 2, ... or 20 (set by a).", "With a=1, it is x."]
    assert sentences[13:] == ["We omit 8 further settings that only some runs had."]


@pytest.mark.long
def test_methods_of_a_raft_grid_give_the_length_and_list_no_combination():
    def trial(members, delay_ms, seed):
        return raft.RaftLab(members, seed, network=raft.NetworkModel(delay=f"{delay_ms}ms")).run(until="1700ms")

    methods = k8slab.sweep(trial, {"members": [3, 5], "delay_ms": [1, 5]}, seeds=1, **QUIET).methods()
    assert "We simulated 1.7 s. The Raft group had 3 or 5 members (set by" in methods
    assert "a one-way delay of 1 or 5 ms (set by delay_ms), with no loss." in methods


@pytest.mark.long
def test_methods_of_a_grid_of_simulations_give_a_varying_length_and_each_workload_once():
    def trial(startup, minutes, seed):
        web = sim.Deployment("web", {"cpu": 1}, replicas=2, startup=startup)
        return k8slab.Simulation(k8slab.Cluster.synthetic(2), web, seed=seed).run(60 * minutes)

    methods = k8slab.sweep(trial, {"startup": ["10s", "30s"], "minutes": [1, 2]}, seeds=1, **QUIET).methods()
    assert "We simulated 1 or 2 min (set by minutes)." in methods
    assert methods.count("The Deployment web") == 1
    assert "a startup time of 10 or 30 s (set by startup)." in methods


@pytest.mark.long
def test_methods_of_grids_of_replays_and_placements_give_their_size():
    jobs = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": 1, "memory": "1Gi", "arrival_s": 0, "duration_s": 10})
    replays = k8slab.sweep(
        lambda nodes, seed: k8slab.replay(jobs, k8slab.Cluster.synthetic(nodes), ["fcfs"], **QUIET),
        {"nodes": [1, 2]},
        seeds=1,
        **QUIET,
    )
    assert "The runs ended when the jobs had completed." in replays.methods()
    placements = k8slab.sweep(
        lambda nodes, seed: k8slab.schedule(k8slab.Cluster.synthetic(nodes), jobs), {"nodes": [1, 2]}, seeds=1, **QUIET
    )
    assert "We submitted 2 pods. Each requested 1 core and 1 GiB." in placements.methods()
    assert "the cluster had 2 nodes." in placements.methods()


@pytest.mark.long
def test_backtest_gives_a_warning_of_its_runs_and_each_setting_once():
    web = sim.Deployment("web", {"cpu": 1}, limits={"cpu": 1}, replicas=4, startup="2m", load=sim.Load(cpu=3.8))
    latency = ResponseTime("web", cpu_time="20ms", goal="200ms")
    simulation = k8slab.Simulation(k8slab.Cluster.synthetic(2), web, reporters=[latency], start_ready=True)
    scalers = {f"t{target}": sim.HorizontalAutoscaler("web", 1, 20, target=target) for target in (50, 70)}
    with pytest.warns(k8slab.InputWarning) as caught:
        result = k8slab.backtest(simulation, scalers, until="5m", seeds=3, **QUIET)
    messages = [str(warning.message) for warning in caught]
    assert len(messages) == len(set(messages))
    assert "a target CPU utilization of 50 % (t50) or 70 % (t70)," in result.methods()


class OldModel(UserWarning):
    def __init__(self, *, saved):
        super().__init__(f"version {saved}")


class OwnText(OldModel):
    def __init__(self, *, saved):
        self.saved = saved

    def __str__(self):
        return f"version {self.saved}"


def unpicklable(*, saved):
    return type("Locked", (UserWarning,), {"lock": threading.Lock()})(f"version {saved}")


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("workers", [1, pytest.param(2, marks=pytest.mark.long)])
def test_warning_of_any_class_is_issued_once_and_does_not_end_a_sweep(workers):
    def study(size, seed):
        warnings.warn([OldModel, OwnText, unpicklable][size](saved=size), stacklevel=1)
        return {"score": size + seed}

    with pytest.warns(UserWarning, match="version") as caught:
        result = k8slab.sweep(study, {"size": [0, 1, 2]}, seeds=2, workers=workers, progress=False)
    assert result.frame["score"].tolist() == [0, 1, 1, 2, 2, 3]
    issued = sorted((str(warning.message), warning.category.__name__) for warning in caught)
    assert issued == [("version 0", "OldModel"), ("version 1", "OldModel"), ("version 2", "UserWarning")]


def test_values_that_name_their_variants_are_not_merged_with_a_second_list():
    def sentences(sizes):
        texts = {(str(n),): f"We ran {n}0 s on {size} nodes" for n, size in enumerate(sizes, 1)}
        return varied_sentences(["n"], {variant: [Clause("", "", text)] for variant, text in texts.items()})

    assert sentences([4, 5, 6]) == ["We ran 10, 20 or 30 s on 4, 5 or 6 nodes (set by n)."]
    assert sentences([4, 4, 6]) == [
        "With n=1, we ran 10 s on 4 nodes.",
        "With n=2, we ran 20 s on 4 nodes.",
        "With n=3, we ran 30 s on 6 nodes.",
    ]


@pytest.mark.parametrize(
    ("text", "merged"),
    [
        ("node node-{} failed", "node node-4 failed"),
        ("zone eu-west-{}a failed", "zone eu-west-4a failed"),
        ("node ip-10.0.{} failed", "node ip-10.0.4 failed"),
        ("{} nodes failed", "1 to 7 nodes failed"),
        ("priority -{}", "priority -7 to -1"),
    ],
)
def test_amounts_that_vary_by_seed_get_a_range_and_names_do_not(text, merged):
    seeded = SeededClauses(0, statements([text.format(4)]))
    for run, number in enumerate([7, 1], 1):
        seeded.add(run, statements([text.format(number)]))
    assert [one.text for one in seeded.clauses()] == [merged]
