"""One writer gives the text, the tables and the report of every kind of experiment."""

import html
import re
import warnings
from functools import cache

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab._typography import typeset_html
from k8slab.analysis.outcomes import choose_outcomes
from tests.support.answers import finding, notes, numbers

pytestmark = pytest.mark.long

QUIET = {"workers": 1, "progress": False}
NODES = k8slab.Cluster.from_frame({"node": ["n"], "count": [4], "cpu": 4, "memory": "64Gi"})
ONE_CORE = k8slab.Cluster.from_frame({"node": ["n"], "cpu": 1, "memory": "8Gi"})


def pods(*cores, **columns):
    names = [f"p{number}" for number in range(len(cores))]
    return k8slab.Workload.from_frame({"pod": names, "cpu": list(cores), "memory": "1Gi", **columns})


def served(replicas=2, seed=0, **settings):
    web = sim.Deployment("web", {"cpu": 1}, replicas=replicas, load=sim.Load(cpu=3))
    return k8slab.Simulation(NODES, web, seed=seed, **settings).run("10m", progress=False)


def placed(*cores, **question):
    return k8slab.compare(NODES, pods(*cores), ["least-allocated", "first-fit"], 2, **question, **QUIET)


def replayed():
    return k8slab.replay(pods(1, 1, duration_s=[20_000, 1000], submit_s=0), ONE_CORE, ["fcfs", "sjf"], **QUIET)


def scaled():
    variants = {f"target {target}": sim.HorizontalAutoscaler("web", 2, 16, target=target) for target in (30, 90)}
    return k8slab.backtest(served(), variants, seeds=2, **QUIET)


EXPERIMENTS = {
    "comparison": cache(lambda: placed(1, 1, 1, 1, 100)),
    "replay": cache(replayed),
    "backtest": cache(scaled),
    "sweep": cache(lambda: k8slab.sweep(served, {"replicas": [2, 4]}, 2, **QUIET)),
    "counterfactual": cache(lambda: served().counterfactual(autoscalers=[sim.HorizontalAutoscaler("web")], **QUIET)),
}
RESULTS = EXPERIMENTS | {"run": cache(served), "placement": cache(lambda: k8slab.schedule(NODES, pods(1, 100)))}


def opening(path):
    page = path.read_text(encoding="utf-8")
    return html.unescape(re.search('<p class="answer">(.*?)</p>', page, re.DOTALL)[1])


def typeset(text):
    return html.unescape(typeset_html(f"<p>{html.escape(text)}</p>"))[3:-4]


@pytest.mark.parametrize("kind", EXPERIMENTS)
def test_result_without_a_question_asks_for_its_leading_metrics(kind):
    result = EXPERIMENTS[kind]()
    asked = result.focus(result._metrics)
    assert set(result.leading_metrics) <= set(asked.leading_metrics)
    assert finding(result) == finding(asked)
    assert notes(result) == notes(asked)
    assert result._page_tables()[0][0].iloc[:, :3].equals(asked._page_tables()[0][0].iloc[:, :3])


@pytest.mark.parametrize("kind", RESULTS)
def test_loaded_result_has_the_class_and_the_text_of_a_new_one_and_its_report_opens_with_it(kind, tmp_path, undrawn):
    result = RESULTS[kind]()
    result.save(tmp_path / "saved")
    loaded = k8slab.load(tmp_path / "saved")
    assert (type(loaded), loaded.text) == (type(result), result.text)
    assert opening(loaded.to_html(tmp_path / "report.html")) == typeset(result.text)


@pytest.mark.parametrize("kind", ["sweep", "run", "placement"])
def test_report_has_code_that_writes_a_table_and_a_figure(kind, tmp_path, monkeypatch, undrawn):
    monkeypatch.chdir(tmp_path)
    RESULTS[kind]().save("FOLDER")
    page = RESULTS[kind]().to_html("report.html").read_text(encoding="utf-8")
    exec(html.unescape(re.search("for a paper</h2>.*?<pre><code>(.*?)</code>", page, re.DOTALL)[1]), {})
    assert r"\toprule" in (tmp_path / "table.tex").read_text(encoding="utf-8")
    assert (tmp_path / "figure.pdf").read_bytes().startswith(b"%PDF")


def test_report_of_a_run_against_another_opens_with_their_comparison(tmp_path, undrawn):
    against = EXPERIMENTS["counterfactual"]()
    assert opening(against.base.to_html(tmp_path / "report.html", against=against)) == typeset(against.text)
    assert "chance" in against.text


@pytest.mark.parametrize("question", [{}, {"baseline": "least-allocated"}, {"metric": "nodes_used"}])
def test_text_of_a_comparison_counts_the_unplaced_pods_under_any_question(question):
    assert numbers(placed(1, 1, 1, 1, 100, **question).text.splitlines()[0])[-2:] == [1, 5]
    assert "places all pods" in placed(1, 1, **question).text
    text = placed(100, 100, **question).text
    assert text.startswith("No policy placed any of the 2 pods.")
    assert "nodes used" not in text


def test_text_of_a_replay_has_the_jobs_the_exactness_and_durations_in_their_largest_units():
    result = EXPERIMENTS["replay"]()
    assert (finding(result).variant, finding(result).values) == ("sjf", [11_000, 20_500, -9500])
    assert all(words in result.text for words in ("2 jobs", "exact", "3h 3m 20s"))


@pytest.mark.parametrize(("runner_up", "relation"), [(5, "ties with"), (5.01, "not clearly different"), (8, "second")])
def test_text_names_the_variants_that_the_best_does_not_beat(runner_up, relation):
    def trial(design, seed):
        noise = (design == "second") * (runner_up == 5.01) * (-1) ** seed
        return {"stock": 10, "best": 5, "second": runner_up}[design] + seed + noise

    result = k8slab.sweep(trial, {"design": ["stock", "best", "second"]}, 10, metric="value", better="lower", **QUIET)
    found = finding(result)
    assert (found.variant, found.others, found.is_best) == ("best", ["second"], runner_up == 8)
    assert relation in found.sentences[1]


@pytest.mark.parametrize(("other", "leads"), [(0.9991, False), (0.99, True)])
def test_trivial_gap_does_not_lead_although_it_is_exact(other, leads):
    assert choose_outcomes({"jain_slowdown": [0.9994, other]}, is_firm=lambda metric: True) == ["jain_slowdown"] * leads


def test_text_of_a_counterfactual_names_a_setting_in_words():
    failing = sim.Store(losses=[{"at": 60, "duration": 90, "members": 2}])
    text = served(store=sim.Store()).counterfactual(store=failing, **QUIET).text
    assert "changes losses to (at: 60, duration: 90, members: 2)" in text
    assert not re.search(r"\w\.[a-z]|[_={]", text)


def workflows(**options):
    table = {
        "workflow": list("wwxxyy"),
        "depends_on": [None, "p0", None, "p2", None, "p4"],
        "submit_s": [0, 0, 50, 50, 300, 300],
        "duration_s": [100, 100, 500, 100, 5, 50],
    }
    frame = pd.DataFrame({"pod": [f"p{number}" for number in range(6)], "cpu": 1, "memory": "1Gi", **table})
    workload = k8slab.Workload.from_frame(frame.assign(job=frame["pod"]), columns={"workflow": "workflow"})
    with warnings.catch_warnings(action="ignore"):
        return k8slab.replay(workload, ONE_CORE, ["fcfs", "sjf"], **options, **QUIET)


def test_text_counts_the_unfinished_workflows_of_one_run_and_not_of_all_queues():
    result = workflows(until="400s")
    most = result.frame["workflows_unfinished"].max()
    assert most < result.frame["workflows_unfinished"].sum()
    assert re.search(r"for 3 workflows", result.text)
    assert re.findall(r"(\d+) workflows? per run", result.text) == [str(most)]


def test_replay_with_a_warm_up_leads_with_its_workflows():
    assert finding(workflows(warmup="40s")).metric == "workflow_jct_mean"
