"""The notes, sizes, curves and legends of figures for a paper, and the caveats of a report."""

import re

import matplotlib as mpl
import matplotlib.pyplot as plt
import pytest

import k8slab
from k8slab.analysis.reports.cautions import without_advice, without_repeats
from k8slab.errors import InputError


@pytest.fixture(autouse=True)
def closed_figures():
    yield
    plt.close("all")


@pytest.mark.parametrize(
    ("warning", "note"),
    [
        ('2 jobs are left. Use until="completion" to run them.', "2 jobs are left."),
        ("The queue grows. Lower the load, or choose a longer block.", "The queue grows."),
        ("No pod has the label; name another one with label=", "No pod has the label."),
        ('It is 0.5 bytes. Did you mean "512Mi"? It was kept.', "It is 0.5 bytes. It was kept."),
        ("web has max_replicas=3, but needs 5.", "web has max_replicas 3, but needs 5."),
        (
            "a.csv: read 4,000 as cores. Run times are estimates.",
            "a.csv: read 4,000 as cores. Run times are estimates.",
        ),
    ],
)
def test_note_keeps_the_facts_of_a_warning(warning, note):
    assert without_advice(warning) == note


def test_paragraph_loses_only_the_warnings_that_are_shown():
    text = "We ran it. Warnings: It is late. It is full."
    assert without_repeats(text, "It is late") == "We ran it. Warnings: It is full."
    assert without_repeats(text, "It is late. It is full.") == "We ran it."


def unfinished(policy="best-fit", seed=0):
    pods = k8slab.Workload.from_frame({"count": [3], "cpu": 1, "memory": "1Gi", "submit_s": 0, "duration_s": 7200})
    return k8slab.Simulation(k8slab.Cluster.synthetic(2, seed=seed), pods, policy=policy).run("1h", progress=False)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_saved_figure_has_the_caveat_without_its_advice(tmp_path):
    result = k8slab.sweep(unfinished, {"policy": ["best-fit"]}, 1, workers=1, progress=False)
    (caveat,) = result.caveats()
    path = k8slab.save_figure(result.plot.means("nodes_occupied_mean"), tmp_path / "figure.svg", width=20)
    text = " ".join(re.findall("<!-- (.*) -->", path.read_text()))
    assert caveat[:12] in text
    assert "until=" in caveat
    assert "until=" not in text


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_report_shows_a_caveat_once(undrawn, tmp_path):
    run = unfinished()
    assert "the whole trace" in run.methods()
    page = run.to_html(tmp_path / "report.html").read_text()
    assert page.partition('<details class="manifest"')[0].count("the whole trace") == 1


def detect(seed, detector="phi", margin=1):
    return {"delay": margin, "mistakes": len(detector) / margin + seed}


def study(**grid):
    return k8slab.sweep(detect, grid, 2, workers=1, metric=["delay", "mistakes"], progress=False)


def entries(legend):
    return [text.get_text() for text in (legend.get_title(), *legend.get_texts())]


@pytest.mark.long
def test_saved_size_does_not_depend_on_the_notebook_font(tmp_path):
    result = study(margin=[1, 2])
    shapes = set()
    for size in 10, 18:
        with mpl.rc_context({"font.size": size}):
            shapes.add(plt.imread(k8slab.save_figure(result.plot.tradeoff(), tmp_path / "figure.png")).shape)
    assert len(shapes) == 1


@pytest.mark.long
def test_tradeoff_joins_the_settings_of_each_algorithm_in_order():
    result = study(margin=[4, 1, 2], detector=["phi", "chen"])
    ax = result.plot.tradeoff()
    assert [list(line.get_ydata()) for line in ax.lines] == [[3.5, 2, 1.25], [4.5, 2.5, 1.5]]
    assert [text.get_text() for text in ax.texts[:3]] == ["1", "2", "4"]
    assert entries(ax.get_legend()) == entries(result.plot().figure.legends[0]) == ["detector", "phi", "chen"]


@pytest.mark.long
def test_legend_of_one_parameter_has_its_values_and_names_are_not_joined():
    result = study(detector=["phi", "chen"])
    ax = result.plot.tradeoff()
    assert not ax.lines
    assert entries(ax.get_legend()) == entries(result.plot.cdf().get_legend()) == ["detector", "phi", "chen"]


@pytest.mark.filterwarnings("ignore")
def test_tradeoff_of_failed_runs_names_the_failures():
    with pytest.raises(InputError, match="failed"):
        study(margin=[0]).plot.tradeoff()
