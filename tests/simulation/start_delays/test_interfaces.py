"""Each way to run a study takes `start_delays`, and each output shows the delay."""

import json
import pickle

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.datasets import load_trace
from k8slab.experiments.environments.job_queue_env import JobQueueEnv
from k8slab.experiments.runtime.scenario import parse_scenario
from tests.support.answers import findings
from tests.support.explorer import page_data
from tests.support.simulation.start_delays import PULLS, ends, nodes, outage, pods, simulate, simulation

PAIR = pods("xy", image="small", submit_s=[0, 50])


def test_text_gives_the_delay_in_place_of_an_immediate_start():
    text = simulate(PAIR).text
    assert "waited 5s on average and at most 10s to start; 50.0 % of the images had to be pulled" in text
    assert "scheduled on arrival" not in text
    assert "No pod had a start delay" in simulate(PAIR, sim.ImagePulls("1G", "1G", held={"small": ["a"]})).text
    assert "to start" not in simulate(PAIR, None).text


def test_explanation_names_the_item():
    run = simulate(PAIR)
    assert "On a, from 0s, it waited 10s for the image small." in run.explain("x").text
    assert "the image small" in run.explain("x", at=9).answer
    assert "the image small" not in run.explain("x", at=10).answer + run.explain("y").text
    assert "was stopped before it had started" in simulate(PAIR, faults=[outage(5)]).explain("x").text


@pytest.mark.long
def test_report_methods_and_pictures_show_the_delay_also_after_loading(tmp_path):
    run = simulate(PAIR, queue="fcfs", faults=[outage(5)])
    run.save(tmp_path)
    for result in run, k8slab.load(tmp_path):
        assert result.text == run.text
        assert "a speed of 100M bytes per second" in result.methods()
        assert "Start delays by kind and outcome" in result.to_html(tmp_path / "other.html").read_text("utf-8")
        ax = result.plot.start_delays()
        assert [label.get_text() for label in ax.get_yticklabels()] == ["image, fetched (2)", "image, held (1)"]
        assert [bar.get_width() for bar in ax.patches] == [10, 0]
        # The node is down from 5 to 15 s, and then pulls again.
        segments = result.plot.gantt().collections[-1].get_segments()
        assert [segment.tolist() for segment in segments] == [[[0, 0], [5, 0]], [[15, 0], [25, 0]]]
        delays = page_data(result.explore())["variants"][0]["delays"]
        assert (delays["start"], delays["end"], delays["aborted"]) == ([0, 15], [5, 25], [True, False])
        assert delays["awaited"] == ["the image small"] * 2


def test_plot_without_the_setting_says_what_to_pass():
    with pytest.raises(k8slab.InputError, match="start_delays="):
        simulate(PAIR, None).plot.start_delays()


def test_policy_that_trades_waits_for_delays_does_not_win_unnoticed():
    @k8slab.filter_plugin
    def only_warm(nodes, pod, feasible):
        feasible[:] = nodes.start_delay_s(pod) == 0

    def study(policy, seed=0):
        pulls = sim.ImagePulls("3G", "10M", held={"large": ["a"]})
        workload = pods("xy", cpu=4, image="large", duration_s=60)
        return simulate(workload, pulls, nodes("ab"), policy=policy, seed=seed, until="1h")

    run = study(only_warm)
    assert "Pod y waited 1m" in run.explain("y").text
    reported = findings(run.counterfactual(policy="first-fit", progress=False))
    assert [one.means for one in reported if "start delay" in one.sentences[0]] == [[150, 0]]
    asked = k8slab.sweep(
        study, {"policy": [only_warm, "first-fit"]}, 1, metric="pending_mean", workers=1, progress=False
    )
    assert "adds 2m 30s to the mean start delay" in asked.text


def test_replay_omits_the_warm_up():
    def mean(warmup):
        result = k8slab.replay(PAIR, nodes(), ["fcfs"], start_delays=PULLS, warmup=warmup, progress=False)
        return result.to_frame()["start_delay_mean"].item()

    assert (mean(0), mean(40)) == (5, 0)


def test_replay_with_drawn_delays_runs_each_seed():
    delays = sim.ImagePulls("1G", delay=sim.Exponential(5))
    result = k8slab.replay(PAIR, nodes(), ["fcfs"], start_delays=delays, seeds=2, workers=1, progress=False)
    assert result.to_frame()["start_delay_mean"].nunique() == 2


def test_scenario_takes_the_setting(tmp_path):
    nodes().save(tmp_path / "nodes.csv")
    PAIR.save(tmp_path / "pods.csv")
    text = (
        'until = "completion"\ncluster = {file = "nodes.csv"}\ntrace = [{file = "pods.csv"}]\n'
        '[[start_delays]]\nkind = "images"\nsizes = "1G"\nbytes_per_second = "100M"\n'
        'delay = {kind = "fixed", value = "1s"}\n'
    )
    assert ends(parse_scenario(text, folder=tmp_path).simulation.run("completion", progress=False)) == [21, 60]


def test_copies_and_forks_give_the_same_run():
    original = simulation(PAIR, sim.ImagePulls("1G", delay=sim.Exponential(5), keep=10))
    expected = original.run("completion", progress=False).frames.start_delays
    fork = original.start("completion", progress=False).advance(3).fork()
    assert fork.finish().frames.start_delays.equals(expected)
    assert pickle.loads(pickle.dumps(original)).run("completion", progress=False).frames.start_delays.equals(expected)
    assert "start_delays" not in original.replaced(start_delays=None).manifest()


def test_environment_takes_the_setting():
    env = JobQueueEnv(nodes(), PAIR, start_delays=PULLS)
    env.reset(seed=0)
    while not any(env.step(0)[2:4]):
        pass
    assert ends(env.result()) == [20, 60]


def test_what_if_says_why_it_takes_no_delays():
    with pytest.raises(TypeError, match="no start_delays"):
        k8slab.ClusterWhatIf([], start_delays=PULLS)


def workflow_file(path, size=None):
    files = {} if size is None else {"inputFiles": ["in"], "outputFiles": ["out"]}
    listed = [{"id": name, "sizeInBytes": size} for name in ("in", "out")]
    specification = {"tasks": [{"id": "t", "name": "t", "parents": [], **files}], "files": listed}
    executed = [{"id": "t", "runtimeInSeconds": 10, "coreCount": 1}]
    path.write_text(json.dumps({"workflow": {"specification": specification, "execution": {"tasks": executed}}}))
    return load_trace(path).workload()


@pytest.mark.filterwarnings("ignore::k8slab.InputWarning")
def test_files_of_a_trace_count_only_with_the_setting(tmp_path):
    without, small, large = (workflow_file(tmp_path / "flow.json", size) for size in (None, 10**8, 10**9))
    small.save(tmp_path / "pods.csv")
    assert k8slab.Workload.load(tmp_path / "pods.csv").content_hash() == small.content_hash() == without.content_hash()
    assert pods("x", inputs="a=1G").content_hash() != pods("x", inputs="a=2G").content_hash()
    assert ends(simulate(large, None)) == [10]
    runs = [simulate(workload, sim.FileTransfers(bytes_per_second="100M")) for workload in (small, large)]
    assert [ends(run) for run in runs] == [[11], [20]]
    assert (len(simulate(large, None).caveats()), runs[0].caveats()) == (1, [])
    assert runs[0].manifest()["start_delays"] != runs[1].manifest()["start_delays"]
