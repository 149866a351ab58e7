"""What a notebook shows of a run's past cluster and of its waits."""

from html import escape

import pandas as pd
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab.simulation import Deployment
from tests.support.explorer import MARKUP, small_run


def cluster_after(*, replicas):
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi"})
    web = Deployment("web", {"cpu": "2", "memory": "16Gi"}, replicas=replicas)
    return k8slab.Simulation(cluster, web).run("1h", progress=False).at("10m")


def test_past_cluster_draws_its_bound_pods():
    then = cluster_after(replicas=3)
    assert then.text == "The cluster of a run at 10m has 2 nodes and 3 bound pods."
    ax = then.plot.packing(ax=Figure().subplots())
    *_, pods, _ = ax.collections
    assert len(pods.get_paths()) == 3
    # The memory of one node is used up with 4 cores free. On the other, 2 of the 6 free cores can be used.
    assert any(text.get_text().startswith("Whole cluster: 37.5 % allocated, 50.0 % stranded") for text in ax.texts)


@pytest.mark.long
@pytest.mark.parametrize("replicas", [0, 3])
@pytest.mark.parametrize("name", ["packing", "heatmap", "utilization", "stranding"])
def test_past_cluster_has_every_plot_of_a_placement(name, replicas):
    ax = Figure().subplots()
    getattr(cluster_after(replicas=replicas).plot, name)(ax=ax)
    assert ax.has_data()


@pytest.mark.long
def test_notebook_shows_the_whole_explanation_of_a_wait():
    run = small_run(late=MARKUP)
    for table, column in (run.longest_waits(), "detail"), (run.wait_causes("job").head(1), "meaning"):
        text = table[column].iloc[0]
        assert len(text) > pd.get_option("display.max_colwidth")
        assert escape(text, quote=False) in table._repr_html_()
        assert "<img" not in table._repr_html_()
