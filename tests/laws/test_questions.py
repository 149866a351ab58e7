"""The text, table, plot and report of any result give the same numbers and verdict for a random question."""

import html
import pickle
import re
from functools import cache

import matplotlib.pyplot as plt
import numpy as np
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import simulation as sim
from k8slab._typography import typeset
from k8slab.analysis.reports import latex
from k8slab.domain.metrics.study_metrics import direction_of
from tests.support.seeds import seeds

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
QUIET = {"workers": 1, "progress": False}
POLICIES = ["kube-default", "best-fit", "first-fit"]
QUEUES = ["fcfs", "easy", "sjf"]
NUMBER = r"[+-]?\d[\d,]*(?:\.\d+)?"


def service():
    web = sim.Deployment("web", {"cpu": 1}, replicas=4, startup="1m", load=sim.Load(cpu=6))
    tasks = sim.PodStream("tasks", k8slab.Workload.synthetic(9), sim.Poisson(every=20), sim.Exponential(mean=90))
    return k8slab.Simulation(k8slab.Cluster.synthetic(3), [web, tasks])


def noisy(design, load, seed):
    noise = np.random.default_rng([seed, ord(design), load]).normal(size=2)
    return {"latency": load * (ord(design) - 90) + noise[0], "noise": noise[1], "cost": load + seed}


SCALERS = {f"target {target}": sim.HorizontalAutoscaler("web", 1, 20, target=target) for target in (50, 70, 90)}
KINDS = {
    "compare": lambda: k8slab.compare(
        k8slab.Cluster.synthetic(12), k8slab.Workload.synthetic(90), POLICIES, 7, **QUIET
    ),
    "sweep": lambda: k8slab.sweep(noisy, {"design": list("abc"), "load": [1, 2]}, **QUIET),
    "backtest": lambda: k8slab.backtest(service(), SCALERS, until="10m", seeds=7, **QUIET),
    "counterfactual": lambda: service().run("10m").counterfactual(autoscalers=[SCALERS["target 50"]], seeds=6, **QUIET),
    "replay": lambda: k8slab.replay(queues=QUEUES, **QUIET),
    "samples": lambda: k8slab.replay(queues=QUEUES[:2], resample=3, block="2h", **QUIET),
    "suite": lambda: k8slab.compare(suite="gpu:four nodes", policies=POLICIES, seeds=7, **QUIET),
}


@cache
def result_of(kind):
    return KINDS[kind]()


def assert_rounds(text, values):
    """Check that the numbers of a text are the values, to their last digit. An interval may be absent."""
    numbers = re.findall(NUMBER, text)
    assert numbers
    for number, value in zip(numbers, values, strict=False):
        assert abs(float(number.replace(",", "")) - value) <= 0.51 / 10 ** len(number.partition(".")[2]) + 1e-6


def assert_levels_belong_to_the_named_variants(finding, means_by_key, baseline):
    """Check each quoted mean against the variant that its sentence names, in the condition that the finding names."""
    names = "|".join(re.escape(key[0]) for key in sorted(means_by_key, key=lambda key: -len(key[0])))
    variant = rf"(?:design=)?({names})(?![\w-])"
    level = rf"({NUMBER})(?: %)?"
    condition = re.findall(r"^At load=(\d)", finding)
    for pair in re.finditer(rf", against {level} with {variant}", finding):
        assert pair[2] == baseline
        assert_rounds(pair[1], [means_by_key[baseline, *condition]])
    patterns = [
        rf"(?:higher|lower|different) with {variant}: {level}[,.]\s",
        rf"{variant} has the \w+est [^:]*: {level}[,.]\s",
        rf"{variant} is second, with {level}[ .]",
    ]
    for name, value in (found for pattern in patterns for found in re.findall(pattern, finding)):
        assert_rounds(value, [means_by_key[name, *condition]])


def plain(text):
    return text.replace("−", "-").replace("\u00a0", " ")


def drawn_values(ax, kind):
    """Return the values of the marks in one panel of a question's figure. Only a numeric grid has them on y."""
    marks = [line for line in ax.lines if line.get_marker() not in ("", "None")]
    return sorted(value for line in marks for value in (line.get_ydata() if kind == "sweep" else line.get_xdata()))


def table_rows(page):
    rows = re.findall(r"<tr.*?</tr>", page, re.DOTALL)
    return [[html.unescape(cell) for cell in re.findall(r"<td[^>]*>(.*?)</td>", row)] for row in rows]


@pytest.mark.ci_cases(1)
@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize("seed", seeds(1, 3))
@pytest.mark.parametrize("kind", KINDS)
def test_every_view_answers_the_same_question(kind, seed, tmp_path):
    original = result_of(kind)
    before = original.text
    rng = np.random.default_rng(seed)
    runs = original.trials.runs
    metrics = [name for name in original.trials.metrics if np.isfinite(runs[name]).all() and runs[name].nunique() > 1]
    metric = str(rng.choice([name for name in metrics if kind != "suite" or "allocated" in name]))
    keys = list(original.trials.keys)
    name = str(rng.choice(original.trials.keys[keys[0]]))
    baseline = {"design": name} if kind == "sweep" else name
    better = direction_of(metric) or "higher"
    result = original.focus(metric, baseline, better)

    expected = original.differences(baseline, metric)
    assert result.differences().equals(expected)
    assert result.leading_metrics == [metric]
    table = {tuple(row[: len(keys)]): row[len(keys) :] for row in result.table().to_numpy().tolist()}
    ax = result.plot(ax=Figure().subplots())
    zero, points = ax.lines
    assert list(zero.get_xdata()) == [0, 0]
    assert sorted(points.get_xdata()) == pytest.approx(sorted(expected["difference"]), abs=1e-6)
    # The figure is in the order of the ranking.
    rows = expected.sort_values("difference", kind="stable").to_dict("records")
    labels = [ax.texts[row] for row in np.argsort(points.get_xdata(), kind="stable")]
    report = result._report_html()
    means_by_key = {tuple(map(str, row[:-1])): row[-1] for row in original.means(metric).to_numpy(object)}
    for row, label in zip(rows, labels, strict=True):
        key = tuple(str(row[column]) for column in keys)
        difference, verdict, *_ = table[key][2 if kind == "samples" else 1 :]  # The trace itself follows the mean.
        assert_rounds(difference, [row["difference"], row["low"], row["high"]])
        assert verdict.startswith(row["verdict"])
        change = label.get_text().removesuffix(" n.s.")
        assert (change != label.get_text()) == (row["verdict"] == "not distinguishable")
        # A share changes in percentage points, and a change from 0 has no percentage.
        if change.endswith(" %"):
            percent = 100 * row["difference"] / (means_by_key[key] - row["difference"])
            assert_rounds(change.replace("−", "-"), [percent if abs(percent) < 1000 else float(f"{percent:.3g}")])
        for page in (report, result._repr_html_()):
            # On a page, the condition comes first.
            start = list(map(typeset, reversed(key)))
            mean, gap, *rest = next(cells[len(key) :] for cells in table_rows(page) if cells[: len(key)] == start)
            if kind == "samples":  # The value of the trace itself follows the mean.
                gap, *rest = rest
            assert float(re.match(NUMBER, plain(mean))[0].replace(",", "")) == pytest.approx(
                means_by_key[key], rel=0.006
            )
            assert float(re.match(NUMBER, plain(gap))[0].replace(",", "")) == pytest.approx(
                row["difference"], rel=0.06, abs=1e-6
            )
            marked = gap if result.trials.record(metric).is_share else rest[0]
            assert marked.endswith("*") == row["distinguishable"]
            assert not change.endswith(" %") or plain(marked).removesuffix("*") == plain(change)
            assert latex.escape(plain(marked)) in result.to_latex()

    levels, differences = result.plot().figure.axes
    assert drawn_values(levels, kind) == pytest.approx(sorted(means_by_key.values()), abs=1e-6)
    assert drawn_values(differences, kind) == pytest.approx(sorted(expected["difference"]), abs=1e-6)
    plt.close(levels.figure)

    finding = result.text.splitlines()[0]
    if ranked := re.match(rf"[^.]* is (\w+) with (\w+) than with {name} in (\d+) of \d+ samples", finding):
        side, queue, count = ranked.groups()
        assert result.ranking(metric=metric).set_index("queue").loc[queue, side] == int(count)
    else:
        assert name in finding
        has_direction = bool(re.search(r"\b(higher|lower) with|has the (high|low)est", finding))
        assert expected["distinguishable"].any() == (has_direction and "may be chance" not in finding)
        assert_levels_belong_to_the_named_variants(finding, means_by_key, name)
    assert typeset(result.text) in html.unescape(report).replace("\u00a0", " ")

    assert original.text == before
    if seed == 0:
        result.save(tmp_path)
        loaded = k8slab.load(tmp_path)
        assert loaded.text == pickle.loads(pickle.dumps(loaded)).text == result.text
        other = next(key[0] for key in table if key[0] != name)
        assert loaded.focus(baseline=other).text == result.focus(baseline=other).text
