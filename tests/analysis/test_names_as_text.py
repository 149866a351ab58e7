"""Names appear unchanged in plots and HTML, whatever characters they contain."""

import warnings
from dataclasses import replace
from html import escape
from xml.etree import ElementTree

import pytest

import k8slab
from k8slab.analysis.reports.page import svg
from k8slab.domain.notices import Notice
from k8slab.experiments.runtime.scenario import parse_scenario

NAME = "_$x_$<u>节"


def drawn_text(draw):
    with warnings.catch_warnings(action="error", category=UserWarning):
        return " ".join(ElementTree.fromstring(svg(lambda ax: draw(ax=ax), 4)).itertext())


@pytest.fixture(scope="module")
def inputs():
    cluster = k8slab.Cluster.from_frame({"node": [NAME, "b"], "cpu": [4, 4], "memory": ["8Gi"] * 2})
    workload = k8slab.Workload.from_frame({"pod": [NAME, f"{NAME}2"], "cpu": [1, 9], "memory": ["1Gi"] * 2})
    return cluster, workload, k8slab.policy("best-fit").renamed(NAME)


@pytest.mark.long
def test_placement_plots_and_html_show_names_literally(inputs):
    placement = k8slab.schedule(*inputs)
    placed, pending = placement.explain(NAME), placement.explain(f"{NAME}2")
    variants = k8slab.what_if(*inputs[:2], {NAME: {"policy": "best-fit"}})
    for draw in (placement.plot.packing, placed.plot, pending.plot, variants.plot):
        assert NAME in drawn_text(draw)
    for result in (*inputs, placement, placed, pending, variants):
        assert "<u>" not in result._repr_html_()


@pytest.mark.long
def test_comparison_plots_and_report_show_names_literally(inputs, tmp_path):
    cluster, workload, policy = inputs
    result = k8slab.compare(cluster, workload, [policy, "first-fit"], range(2), progress=False)
    for draw in (result.plot.allocation, result.plot.policies, result.plot.stranding):
        assert NAME in drawn_text(draw)
    assert "<u>" not in result.to_html(tmp_path / "report.html").read_text(encoding="utf-8")


@pytest.mark.long
def test_simulation_plots_and_report_show_names_literally(inputs, tmp_path):
    scenario = f"""
        until = "10m"
        deployment = [{{name = "{NAME}", replicas = 2, requests = {{cpu = "1"}}, load = {{cpu = "3"}}}}]
        [[autoscaler]]
        kind = "horizontal"
        deployment = "{NAME}"
        max_replicas = 5
        [[autoscaler]]
        kind = "cluster"
        groups = [{{name = "{NAME}-group", instance_type = "general-4", initial = 1, max_size = 3}}]
    """
    run = parse_scenario(scenario).simulation.replaced(policy=inputs[2]).run("10m")
    assert f"{NAME}-group" in drawn_text(run.plot.node_groups)
    assert "<u>" not in run.to_html(tmp_path / "report.html").read_text(encoding="utf-8") + run._repr_html_()


def test_control_character_in_a_name_gives_valid_svg(inputs):
    variants = k8slab.what_if(*inputs[:2], {"a\x1bb": {"policy": "best-fit"}})
    assert "a?b" in drawn_text(variants.plot)


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_simulation_report_lists_each_input_notice_once(inputs, tmp_path):
    shared, own = Notice("kind", f"1 {NAME} was skipped"), Notice("column", "2 columns were skipped", 2)
    cluster, workload = replace(inputs[0], notices=(shared,)), replace(inputs[1], notices=(shared, own))
    page = k8slab.Simulation(cluster, [workload]).run("1m").to_html(tmp_path / "report.html").read_text("utf-8")
    assert [page.count(f"<li>{escape(notice.message)}</li>") for notice in (shared, own)] == [1, 1]


@pytest.mark.long
def test_cards_keep_dollar_signs_as_text(inputs):
    cluster, workload, policy = inputs
    placement = k8slab.schedule(*inputs)
    comparison = k8slab.compare(cluster, workload, [policy, "first-fit"], range(2), progress=False)
    simulation = k8slab.Simulation(cluster, workload, policy=policy)
    run = simulation.run(60, progress=False)
    against = run.counterfactual(policy="first-fit", progress=False)
    queue = k8slab.QueuePolicy(lambda job: job.wait_s, name=NAME)
    results = policy, placement, placement.explain(NAME), comparison, comparison.table(), simulation, against, queue
    for result in (*results, run.explain(f"{NAME}2")):
        assert result._repr_html_().startswith('<div class="tex2jax_ignore mathjax_ignore">'), type(result)
