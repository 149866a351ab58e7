"""The frame, the text and the views of tested remedies, on runs with worked answers."""

import math
import pickle

import pandas as pd
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning, Interrupted, UnknownName


def nodes(count=1, cpu=4):
    return k8slab.Cluster.from_frame({"node": [f"n{row}" for row in range(count)], "cpu": cpu, "memory": "8Gi"})


def pods(*rows, **columns):
    """Return one pod for each (name, arrival_s, duration_s, cpu)."""
    frame = pd.DataFrame(rows, columns=["pod", "arrival_s", "duration_s", "cpu"])
    return k8slab.Workload.from_frame(frame.assign(memory="1Gi", **columns))


def whole_nodes(count):
    return pods(*[(f"p{row}", 0, 600, 4) for row in range(count)])


@pytest.fixture(scope="module")
def full():
    """Four pods take one node in turn, and wait 0 + 600 + 1,200 + 1,800 s."""
    return k8slab.Simulation(nodes(), whole_nodes(4)).run("completion")


@pytest.fixture(scope="module")
def remedies(full):
    return full.remedies()


@pytest.mark.long
def test_frame_has_the_best_remedy_first(remedies):
    assert isinstance(remedies, pd.DataFrame)
    assert list(remedies.columns) == [
        *("remedy", "wait_removed_percent", "cost_change_percent", "cost_change", "waiting_longer"),
        *("who_waits_longer", "wait_s", "still_waiting", "cause", "code"),
        *("applicable", "seed_check", "further_seeds", "further_removed_percent", "further_low_percent"),
        *("further_high_percent", "recommended"),
    ]
    rows = remedies[["remedy", "wait_s", "cost_change_percent", "cause"]].to_numpy().tolist()
    assert rows == [["3 more nodes", 0, 300, "full"], ["1 more node", 1200, 100, "full"]]
    assert remedies["wait_removed_percent"].tolist() == pytest.approx([100, 200 / 3])
    assert remedies["cost_change"].isna().all()
    assert remedies[["seed_check", "recommended"]].to_numpy().tolist() == [["same result", True], ["", False]]
    assert remedies.text == (
        'The best remedy is "3 more nodes", which removes 100 % of the wait of all pods (1h) and '
        "changes the capacity by +300.0 %."
    )


@pytest.mark.long
def test_code_repeats_each_remedy(full, remedies):
    for row in remedies.itertuples():
        changed = eval(row.code, {"k8slab": k8slab, "run": full}).other
        assert changed.frames.pods["pending_s"].sum() == row.wait_s


@pytest.mark.long
def test_stronger_form_is_tested_only_if_the_first_removes_too_little():
    # With a second node, the wait of three pods falls from 600 + 1,200 s to 600 s, or with a short one to 100 s.
    def tested(first_s):
        rows = [("a", 0, first_s, 4), ("b", 0, 600, 4), ("c", 0, 600, 4)]
        return k8slab.Simulation(nodes(), pods(*rows)).run("completion").remedies()["remedy"].tolist()

    assert tested(600) == ["3 more nodes", "1 more node"]
    assert tested(100) == ["1 more node"]


@pytest.mark.long
def test_limit_on_runs_names_what_was_not_tested(full):
    limited = full.remedies(max_runs=1)
    assert limited["remedy"].tolist() == ["1 more node"]
    assert limited.notices == ['Not tested (over the limit of 1 on runs): "3 more nodes".']
    assert limited.text.endswith(limited.notices[0])


@pytest.mark.long
def test_stronger_form_of_a_main_remedy_precedes_a_minor_one():
    run = k8slab.Simulation(nodes(2), whole_nodes(12), queue="fcfs").run("completion")
    found = run.remedies(max_runs=3)
    assert found["remedy"].tolist() == ["2 more nodes", "1 more node", "pack pods like most-allocated"]
    assert found.notices[0].endswith('"6 more nodes", "pack pods like best-fit" and "the queue sjf".')


@pytest.mark.long
def test_one_pod_has_its_own_remedies(full):
    second = full.remedies("p1")
    assert second[["remedy", "wait_removed_percent"]].to_numpy().tolist() == [["1 more node", 100]]
    assert "of the wait of pod p1 (10m)" in second.text
    assert "of the wait of job p1 (10m)" in full.remedies("p1", kind="job", seeds=1).text


@pytest.mark.long
def test_no_wait_needs_no_remedy(full):
    nothing = full.remedies("p0")
    assert (len(nothing), nothing.text) == (0, "The pod p0 did not wait, so there is nothing to remedy.")
    assert repr(nothing) == nothing.text
    assert nothing["wait_removed_percent"].dtype == float
    with pytest.raises(InputError, match="nothing to plot"):
        nothing.plot()
    idle = k8slab.Simulation(nodes(), whole_nodes(1)).run("1h").remedies()
    assert idle.text == "No pod waited, so there is nothing to remedy."
    assert [section["text"] for section in idle.sections()] == [idle.text]


@pytest.mark.long
def test_workload_counts_only_its_pods_and_those_that_still_wait():
    web = sim.Deployment("web", {"cpu": 4}, replicas=6)
    run = k8slab.Simulation(nodes(), [web, pods(("late", 600, 60, 4))]).run("1h")
    found = run.remedies("web")
    assert found[["remedy", "wait_s", "still_waiting"]].to_numpy().tolist() == [
        ["3 more nodes", 2 * 3600, 2],
        ["1 more node", 4 * 3600, 4],
    ]
    assert "of the wait of workload web (5h)" in found.text
    assert found.text.endswith("Still waiting at the end: 2 pods.")


@pytest.mark.long
def test_remedy_names_the_jobs_that_wait_longer():
    # Under fcfs, wide starts at 600 s, and the two others at 700 s. If they overtake it, it starts at 1,020 s.
    rows = [("first", 0, 600, 2), ("wide", 10, 100, 4), ("one", 20, 1000, 1), ("two", 20, 1000, 1)]
    found = k8slab.Simulation(nodes(), pods(*rows), queue="fcfs").run("completion").remedies()
    row = found.set_index("remedy").loc["the queue kubernetes"]
    assert (row["wait_s"], row["waiting_longer"], row["who_waits_longer"]) == (1010, 1, "job wide by 7m")
    assert (row["cost_change_percent"], row["code"]) == (0, "run.counterfactual(queue='kubernetes')")
    assert found.text.endswith('Without added cost, "the queue kubernetes" removes 48 %.')


@pytest.mark.long
def test_earlier_end_does_not_shorten_the_wait_of_a_pod_that_never_starts():
    # Two more nodes end the run at 600 s instead of 1,800 s, and no node ever has a GPU.
    rows = [("a", 0, 600, 4), ("b", 0, 600, 4), ("c", 0, 600, 4), ("gpu", 0, 600, 1)]
    with pytest.warns(InputWarning, match="too small"):
        run = k8slab.Simulation(nodes(), pods(*rows, **{"nvidia.com/gpu": [0, 0, 0, 1]})).run("completion")
    for kind in ("pod", "job"):
        found = run.remedies(kind=kind)
        assert found[["wait_s", "wait_removed_percent", "still_waiting"]].iloc[0].tolist() == [1800, 50, 1]
        assert "which removes 50 % of the wait" in found.text
    assert 'No remedy is known for the cause "too large"' in run.remedies("gpu").text


@pytest.mark.long
def test_cost_of_autoscaled_nodes_is_in_money():
    machine = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=6, boot="50s")
    groups = [sim.NodeGroup(name="pool", instance_type=machine, min_size=1, max_size=1)]
    web = sim.Deployment("web", {"cpu": 4}, replicas=2)
    run = k8slab.Simulation(sim.cluster_of(groups), web, autoscalers=[sim.ClusterAutoscaler(groups=groups)]).run("10m")
    found = run.remedies()
    # The second node is launched by the scan at 10 s.
    assert found.loc[0, ["remedy", "wait_s"]].tolist() == ["an autoscaler maximum 2 times as high", 60]
    assert found.loc[0, ["cost_change", "cost_change_percent"]].tolist() == pytest.approx([59 / 60, 5900 / 60])
    assert "changes the cost by +98.3 %" in found.text


@pytest.mark.long
def test_cause_without_a_remedy_is_a_notice():
    chain = pods(
        ("a", 0, 600, 1), ("b", 0, 60, 1), **{"label:job": ["a", "b"], "label:k8slab.io/depends-on": [None, "a"]}
    )
    found = k8slab.Simulation(nodes(), chain).run("completion").remedies(kind="job")
    assert found.text == (
        "No remedy was tested for the wait of all jobs (10m).\n"
        'No remedy is known for the cause "dependency", with 100 % of the wait.'
    )


@pytest.mark.long
def test_rejected_pods_are_a_notice():
    namespace = sim.Namespace(quotas=[sim.Quota(hard={"pods": 2})])
    run = k8slab.Simulation(nodes(), whole_nodes(3), namespaces=[namespace]).run("1h")
    assert run.remedies().notices == [
        "Admission rejected 1 pod creation. That counts as no wait.",
    ]


@pytest.mark.long
def test_pod_that_a_remedy_makes_unnecessary_is_a_notice():
    outage = sim.ListedFailures(events=[{"node": "n0", "at": "1m", "duration": "30m"}])
    run = k8slab.Simulation(nodes(2), sim.Deployment("web", {"cpu": 4}, replicas=2), faults=[outage]).run("1h")
    name = run.longest_waits()["name"][0]
    found = run.remedies(name)
    assert found.iloc[-1][["remedy", "wait_removed_percent", "applicable"]].tolist() == ["no faults", 100, False]
    assert found.notices == [f'With "1 more node" and "no faults": The pod {name} was never created.']


class OnLargerCluster:
    """Raises an error if the cluster has at least some number of nodes."""

    name = "check"
    period = "5m"

    def __init__(self, nodes, error):
        self.nodes = nodes
        self.error = error

    def reconcile(self, view, actions):
        if len(view.nodes()) >= self.nodes:
            raise self.error


@pytest.mark.long
def test_change_that_does_not_run_is_a_notice():
    run = k8slab.Simulation(nodes(), whole_nodes(4), controllers=[OnLargerCluster(4, ValueError)]).run("1h")
    found = run.remedies()
    assert found["remedy"].tolist() == ["1 more node"]
    assert found.notices[0].startswith('"3 more nodes" could not be tested: ')


@pytest.mark.long
def test_interrupt_keeps_the_tested_remedies():
    simulation = k8slab.Simulation(nodes(), whole_nodes(4), controllers=[OnLargerCluster(4, KeyboardInterrupt)])
    with pytest.raises(Interrupted, match="interrupted after 1 run") as raised:
        simulation.run("1h").remedies()
    assert raised.value.partial["remedy"].tolist() == ["1 more node"]
    assert raised.value.partial.notices == ['Not tested (interrupted): "3 more nodes".']
    with pytest.raises(Interrupted) as raised:
        simulation.replaced(cluster=nodes(4)).run("1h")
    with pytest.raises(InputError, match="was interrupted"):
        raised.value.partial.remedies()


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ({"name": "p9"}, UnknownName, "pod, job or workload"),
        ({"name": "p1", "kind": "workload"}, UnknownName, "workload"),
        ({"kind": "node"}, UnknownName, "kind"),
        ({"kind": "workload"}, InputError, "name of the workload"),
        ({"max_runs": 0}, InputError, "max_runs"),
        ({"seeds": 0}, InputError, "seeds"),
        ({"workers": 0}, InputError, "workers"),
    ],
)
def test_invalid_arguments_are_errors(full, arguments, error, message):
    with pytest.raises(error, match=message):
        full.remedies(**arguments)


@pytest.mark.long
def test_views_show_the_table_and_the_code(remedies):
    assert remedies.table().to_numpy().tolist() == [
        ["3 more nodes", "100 %", "capacity +300.0 %", "none"],
        ["1 more node", "67 %", "capacity +100.0 %", "none"],
    ]
    assert repr(remedies).startswith(f"{remedies.text}\n\n")
    assert "changes.more_nodes(run.simulation, 3, like=[&#x27;n0&#x27;])" in remedies._repr_html_()
    assert type(remedies.head(1)) is type(remedies.frame) is pd.DataFrame
    assert pickle.loads(pickle.dumps(remedies)).text == remedies.text


@pytest.mark.long
def test_plot_has_one_bar_per_remedy(remedies):
    ax = remedies.plot(Figure().subplots())
    assert [bar.get_width() for bar in ax.patches] == pytest.approx([100, 200 / 3])
    assert [label.get_text() for label in ax.get_yticklabels()] == ["3 more nodes", "1 more node"]
    assert [text.get_text() for text in ax.get_legend().get_texts()] == ["adds cost or capacity"]
    assert ax.get_xlabel() == "Wait removed (%)"


@pytest.mark.long
def test_replay_has_remedies_for_each_queue():
    table = {"job": ["first", "wide", "small"], "submit": [0, 10, 20], "duration": [600, 100, 100], "cpu": [3, 4, 1]}
    result = k8slab.replay(k8slab.datasets.load_trace(pd.DataFrame(table)), processors=4)
    found = result.remedies("small")
    assert found.columns[0] == found.table().columns[0] == "queue"
    assert found.loc[0, ["queue", "remedy", "wait_removed_percent"]].tolist() == ["fcfs", "the queue easy", 100]
    assert found.text.endswith("Under easy: The job small did not wait, so there is nothing to remedy.")
    for row in result.remedies().itertuples():
        changed = eval(row.code, {"k8slab": k8slab, "result": result}).other
        assert changed.frames.jobs["total_wait_s"].sum() == row.wait_s
    assert math.isnan(found["cost_change"][0])


@pytest.mark.long
def test_workers_give_the_same_result():
    run = k8slab.Simulation(nodes(2), whole_nodes(6)).run("completion")
    # This comes first, so that the workers find the kernels in the cache and do not both compile them.
    alone = run.remedies(workers=1)
    pd.testing.assert_frame_equal(run.remedies(workers=2).frame, alone.frame)


@pytest.mark.long
def test_loaded_run_cannot_be_repeated(full, tmp_path):
    full.save(tmp_path)
    with pytest.raises(InputError, match="Run that again"):
        k8slab.load(tmp_path).remedies()
