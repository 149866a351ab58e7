"""Several results on the same axes."""

import inspect

import pytest
from matplotlib.colors import to_hex
from matplotlib.figure import Figure

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis import style
from k8slab.errors import InputError
from tests.support.plots import placement_plots, run_plots
from tests.support.simulation.jobs import job, trace

CLUSTER = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi"})
PODS = k8slab.Workload.from_frame({"pod": ["p"], "count": [4], "cpu": 1, "memory": "1Gi"})


def new_axes():
    return Figure(layout="constrained").subplots()


def legend_of(ax):
    return [text.get_text() for text in ax.get_legend().get_texts()]


def test_second_placement_has_other_colors_and_legend_entries():
    ax = new_axes()
    for policy in ("best-fit", "least-allocated"):
        k8slab.schedule(CLUSTER, PODS, policy).plot.utilization(ax=ax)
    assert len({to_hex(line.get_color()) for line in ax.lines}) == 4
    assert legend_of(ax) == [
        f"{resource} (policy={policy})" for policy in ("best-fit", "least-allocated") for resource in ("CPU", "memory")
    ]


def test_entries_of_results_with_the_same_settings_are_numbered():
    ax = new_axes()
    for _ in range(2):
        k8slab.schedule(CLUSTER, PODS).plot.utilization(ax=ax)
    assert legend_of(ax) == ["CPU", "memory", "CPU (2)", "memory (2)"]


def test_curves_of_one_color_differ_in_their_dashes():
    placement = k8slab.schedule(CLUSTER, PODS)
    ax = placement.plot.utilization(new_axes(), label="mine", color="red")
    assert [(line.get_color(), line.get_linestyle()) for line in ax.lines] == [("red", "-"), ("red", "--")]
    assert legend_of(ax) == ["mine: CPU", "mine: memory"]
    with pytest.raises(InputError, match="color='rot'"):
        placement.plot.utilization(color="rot")


def raft_plot():
    return raft.ablate_elections("loss", [0.1], trials=2, minutes=0.01, progress=False).plot


def queue_plot():
    return k8slab.replay(trace(job("a"), job("b")), CLUSTER, ["fcfs", "sjf"], workers=1, progress=False).plot.cdf


@pytest.mark.long
@pytest.mark.parametrize(
    ("make_plot", "curves"),
    [(raft_plot, ["neither", "pre-vote", "check-quorum", "both"]), (queue_plot, ["fcfs", "sjf"])],
    ids=["raft", "queues"],
)
def test_raft_and_queue_plots_take_a_label_and_a_color(make_plot, curves):
    ax = make_plot()(ax=new_axes(), label="mine", color="red")
    assert legend_of(ax) == [f"mine: {curve}" for curve in curves]
    assert [to_hex(line.get_color()) for line in ax.lines if style.has_label(line)] == ["#ff0000"] * len(curves)


@pytest.mark.long
@pytest.mark.parametrize("order", [1, -1])
def test_runs_of_different_size_share_the_unit_and_stay_in_view(order):
    ax = new_axes()
    for replicas, until in [(2, "10m"), (12, "5h")][::order]:
        k8slab.Simulation(CLUSTER, sim.Deployment("web", {"cpu": 1}, replicas=replicas)).run(until).plot.timeline(ax)
    ends = sorted(steps.get_data().edges[-1] for steps in ax.patches)
    assert ends[-1] / ends[0] == pytest.approx(30)
    assert ax.get_xlim() == (0, ends[-1])
    assert ax.get_ylim()[1] >= 12
    assert not any(text.get_text() for text in ax.texts), "a subtitle would describe only one of the runs"


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("plots", [run_plots, placement_plots])
def test_every_plot_with_a_label_tells_two_results_apart(plots):
    labeled = [plot for plot in plots() if "label" in inspect.signature(plot).parameters]
    assert labeled
    for plot in labeled:
        ax = plot(ax=new_axes(), label="earlier")
        before = ax.get_children()
        plot(ax=ax)
        entries = [artist for artist in [*ax.lines, *ax.patches, *ax.collections] if style.has_label(artist)]
        assert all(artist.get_label().startswith("earlier") == (artist in before) for artist in entries), plot
        looks = {True: set(), False: set()}
        for artist in entries:
            looks[artist in before].add(str(artist.get_color() if artist in ax.lines else artist.get_edgecolor()))
        assert all(looks.values()), plot
        assert not looks[True] & looks[False] - {"(0.0, 0.0, 0.0, 0.0)"}, plot


def test_legend_gives_the_length_of_a_run_only_if_it_is_a_setting():
    def legend(*ends):
        ax = new_axes()
        for duration_s, until in zip((10, 20), ends, strict=True):
            pods = k8slab.Workload.from_frame({"count": [2], "cpu": 1, "memory": "1Gi", "duration_s": duration_s})
            k8slab.Simulation(CLUSTER, pods, queue="fcfs").run(until).plot.cdf(ax=ax)
        return legend_of(ax)

    assert legend("completion", "completion") == ["fcfs", "fcfs (2)"]
    assert legend("1m", "2m") == ["fcfs (until=1m)", "fcfs (until=2m)"]
