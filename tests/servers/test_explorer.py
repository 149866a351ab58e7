"""The explorer in Chromium, as a file and inside JupyterLab."""

import json

import pytest
from playwright.sync_api import expect

import k8slab
from k8slab.analysis.explorer import document
from k8slab.simulation import Drain, Health, Karpenter, ListedFailures, NodePool
from tests.support.explorer import (
    MARKUP,
    outage_run,
    shrinking_run,
    small_run,
    successive_nodes_run,
    two_cause_run,
    workflow_replay,
)
from tests.support.paths import ROOT
from tests.support.servers.browser import chromium, jupyter_lab
from tests.support.simulation import start_delays
from tests.support.simulation.incidents import DOWN

pytestmark = pytest.mark.servers
TIMEOUT_MS = 120_000  # only detects a hang
expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture(scope="module")
def browser():
    with chromium() as started:
        yield started


@pytest.fixture
def page(browser):
    with browser.new_page(viewport={"width": 1200, "height": 900}) as opened:
        opened.set_default_timeout(TIMEOUT_MS)
        yield opened


@pytest.fixture
def show(page, tmp_path):
    """Open an explorer as a file. The test fails if the page has an error, or asks for anything else."""
    problems = []
    page.on("pageerror", problems.append)
    page.on("console", lambda message: message.type in ("error", "warning") and problems.append(message.text))
    page.on("request", lambda request: request.url.startswith("file:") or problems.append(request.url))

    def open_file(explorer):
        page.goto(explorer.save(tmp_path / "explorer.html").as_uri())
        expect(page.locator("#status")).not_to_contain_text("Loading")
        expect(page.locator("#status")).to_have_text("")

    yield open_file
    assert problems == []


def drawn(page, expression):
    """Evaluate an expression after the next redraw."""
    return page.evaluate(f"new Promise(requestAnimationFrame).then(() => {expression})")


def point_at(page, share_across, share_down):
    box = page.locator(".lanes").first.bounding_box()
    return box["x"] + share_across * box["width"], box["y"] + share_down * box["height"]


def test_file_shows_details_and_follows_the_controls(page, show):
    show(small_run(late=MARKUP).explore())
    aside = page.locator(".panel aside")
    expect(aside).to_contain_text(f"Pending pods: 1{MARKUP}2 cores")
    expect(page.locator(".group")).to_have_text(["east (1)", "west (1)"])

    page.mouse.move(*point_at(page, 1250 / 4000, 0.4))
    expect(page.locator("#tooltip h3")).to_have_text(MARKUP)
    expect(page.locator("#tooltip")).to_contain_text("CPU2 coresMemory1 GiBTotal wait15mNodeaBound16m 40s to 25m")
    assert page.locator("img").count() == 0
    assert MARKUP[:5] in "".join(drawn(page, "view.panels[0].lanes.labels.source.data.text"))

    page.locator("#slider").fill("2100")
    expect(aside).to_contain_text("At 35mNodes2With a fault1CPU requested38 %")
    gauges = page.locator(".gauge").evaluate_all("all => all.map(one => one.style.getPropertyValue('--full'))")
    assert gauges == ["0%", "75%"]

    page.select_option("#color", "wait")
    expect(page.locator("#legend")).to_contain_text("under 1h")
    page.select_option("#resource", "Memory")
    page.select_option("#group", "none")
    expect(page.locator(".group")).to_have_count(0)

    page.fill("#search", "SEC")
    expect(aside).to_contain_text("evicted (taint node.kubernetes.io/unreachable)")
    page.fill("#search", "b")
    expect(page.locator("#matches")).to_have_text("1 node")
    page.click("#longest")
    expect(aside).to_contain_text("1m 40s: pending for 15m16m 40s: bound to a25m: succeeded")
    assert drawn(page, "[view.range.start, view.range.end]") == [0, 1800]


def test_variants_zoom_together_and_bars_never_overlap(page, show):
    replay = k8slab.replay(until="2d", progress=False)
    show(replay.explore())
    expect(page.locator("h2")).to_contain_text(["fcfs", "easy"])
    bar_counts = "view.panels.map((panel) => panel.lanes.bars.source.data.left.length)"
    before = drawn(page, bar_counts)
    page.mouse.move(*point_at(page, 0.5, 0.5))
    page.mouse.wheel(0, -300)
    page.wait_for_function("() => view.scale.end - view.scale.start < 86400")
    assert all(zoomed < whole for zoomed, whole in zip(drawn(page, bar_counts), before, strict=True))
    start = drawn(page, "view.range.start")
    page.mouse.down()
    page.wait_for_timeout(400)  # a drag must also work after a pause
    page.mouse.move(*point_at(page, 0.3, 0.5), steps=3)
    page.mouse.up()
    assert drawn(page, "view.range.start") > start

    stack = page.evaluate("view.variants[1].stack(0, 0)")
    run = replay.runs["easy"]
    assert stack["full"] == run.frames.nodes["allocatable_cpu_milli"].item()
    area = sum((bar["end"] - bar["start"]) * (bar["high"] - bar["low"]) for bar in stack["bars"])
    share = run.frames.nodes["cpu_requested_percent"].item() / 100
    assert area == pytest.approx(share * stack["full"] * run.until_ns / 1e9)
    for at in {bar["start"] for bar in stack["bars"]}:
        live = sorted((bar["low"], bar["high"]) for bar in stack["bars"] if bar["start"] <= at < bar["end"])
        edges = [edge for bar in live for edge in bar]
        assert edges == sorted(edges)


def test_placement_fills_up_and_many_nodes_show_means(page, show):
    cluster, workload = k8slab.Cluster.synthetic(600, seed=1), k8slab.Workload.synthetic(1000, seed=1)
    show(k8slab.schedule(cluster, workload).explore())
    expect(page.locator(".panel aside")).to_contain_text("Bound pods1,000")
    page.locator("#slider").fill("249.5")
    expect(page.locator(".panel aside")).to_contain_text("Bound pods250")
    expect(page.locator(".hint")).to_be_hidden()
    page.fill("#search", "node-599")
    expect(page.locator(".name.found")).to_be_in_viewport()
    page.click("#rows-all")
    expect(page.locator(".hint")).to_contain_text("mean requested share. Make the rows taller to see pods.")


def test_aggregated_run_shows_a_notice(page, show, monkeypatch):
    monkeypatch.setattr(document, "MAX_BARS", 3)
    show(small_run().explore())
    expect(page.locator(".notice").first).to_contain_text("4 pod intervals exceed the limit of 3")
    expect(page.locator(".panel aside")).to_contain_text("Pending pods: up to 1")
    assert drawn(page, "view.panels[0].lanes.bars.source.data.left.length") >= 4


def test_notebook_shows_the_explorer_in_both_themes(page, tmp_path):
    small_run().save(tmp_path / "run")
    source = "import k8slab\nk8slab.load('run').explore()"
    cell = {"cell_type": "code", "source": source, "metadata": {}, "outputs": [], "execution_count": None}
    metadata = {"kernelspec": {"name": "python3", "display_name": "Python 3"}}
    notebook = {"cells": [cell], "metadata": metadata, "nbformat": 4, "nbformat_minor": 4}
    (tmp_path / "run.ipynb").write_text(json.dumps(notebook))
    with jupyter_lab(tmp_path) as url:
        page.goto(url.format("run.ipynb"))
        expect(page.locator("#jp-main-statusbar")).to_contain_text("(ipykernel) | Idle")
        page.locator(".jp-Cell .cm-content").press("Control+Enter")
        frame = page.frame_locator(".jp-OutputArea iframe")
        expect(frame.locator("#status")).to_have_text("")
        expect(frame.locator("html")).to_have_attribute("data-theme", "light")
        frame.locator("#longest").click()
        expect(frame.locator(".panel aside")).to_contain_text("pending for 15m")
        page.evaluate("jupyterapp.commands.execute('apputils:change-theme', {theme: 'JupyterLab Dark'})")
        expect(frame.locator("html")).to_have_attribute("data-theme", "dark")


def test_pod_that_never_ran_has_a_bar_and_a_cause(page, show):
    run = two_cause_run()
    show(run.explore())
    expect(page.locator("#legend")).to_contain_text("Waits:")
    expect(page.locator(".longest")).to_have_text("Longest waits of podstoo largehuge10mfulllate5m")
    track = "view.panels[0].strip.boxes.source.data"
    colors = page.evaluate("['full', 'too large'].map((name) => view.causes.get(name).color)")
    for at, shown in (150, colors[:1]), (300, colors), (600, colors[1:]):
        covering = f"{track}.fill_color.filter((_, k) => {track}.left[k] < {at} && {at} < {track}.right[k])"
        assert set(drawn(page, covering)) == set(shown)

    page.click("#longest")
    expect(page.locator(".selected")).to_contain_text("Main cause: too large")
    expect(page.locator(".selected")).to_contain_text(run.longest_waits()["detail"][0])
    expect(page.locator(".panel aside")).not_to_contain_text("explain(")
    outline = drawn(page, "view.panels[0].strip.outlines.source.data")
    assert outline["left"] + outline["right"] == pytest.approx([200, 800], abs=2)

    page.keyboard.press("Escape")
    expect(page.locator(".selected")).to_be_hidden()
    box = page.locator(".strip").bounding_box()
    second_row = box["x"] + box["width"] * 150 / 800, box["y"] + 53
    page.mouse.move(*second_row)
    expect(page.locator("#tooltip")).to_contain_text("late1m 40s: pending for 5mCausefull")
    page.mouse.click(*second_row)
    expect(page.locator(".selected h3")).to_have_text("late")
    page.locator(".longest .item").first.click()
    expect(page.locator(".selected h3")).to_have_text("huge")


def test_keys_move_the_range_and_the_totals_follow(page, show):
    show(two_cause_run().explore())
    totals = page.locator(".totals")
    expect(totals).to_contain_text("CPU requested56 %Pod hours0.139Total wait of pods15mtoo large67 %full33 %")
    page.locator("#slider").fill("400")
    page.click("#zoom-in")
    expect(totals).to_have_text(
        "In view: 6m 40sNode hours0.111CPU requested63 %Pod hours0.0833Total wait of pods10mtoo large67 %full33 %"
    )
    labels = drawn(page, "view.axisRow.axis.formatter.v_compute(view.ticker.ticks)")
    assert labels[drawn(page, "view.ticker.ticks.indexOf(300)")] == "5m"
    steps = [
        ("ArrowRight", [280, 680]),
        ("a", [200, 600]),
        ("-", [100, 700]),
        ("+", [200, 600]),
        ("Alt+d", [200, 600]),
        ("0", [0, 800]),
    ]
    for key, shown in steps:
        page.keyboard.press(key)
        assert drawn(page, "[view.range.start, view.range.end]") == pytest.approx(shown), key
    page.locator("#search").press("w")
    assert drawn(page, "[view.range.start, view.range.end]") == [0, 800]


def test_rows_follow_the_range_and_a_workload_has_tracks(page, show):
    run = shrinking_run()
    nodes = run.frames.nodes
    (lasting,) = nodes.loc[nodes["removed_s"].isna(), "node"]
    removed = nodes["node"][nodes["node"] != lasting].iloc[-1]
    assert lasting != nodes["node"][0]
    show(run.explore())
    page.select_option("#group", "none")
    names = page.locator(".name")
    expect(names).to_have_count(3)
    expect(names.first).to_have_text(lasting)
    expect(page.locator(".totals")).to_contain_text(f"Cost{run.metrics['cost'][0]:.3g}")
    page.select_option("#order", "age")
    expect(names).to_have_text(nodes["node"].tolist())
    page.select_option("#order", "requests")
    expect(names.first).to_have_text(lasting)
    page.evaluate("view.range.setv({start: 3000, end: 3600})")
    expect(names).to_have_text([lasting])
    page.fill("#search", removed)
    expect(names).to_have_text([lasting, removed])

    labels = page.locator(".panel .labels")
    expect(labels).to_contain_text("Replicasmax 2Load: CPUmax 50 %")
    box = page.locator(".strip").bounding_box()
    page.mouse.move(box["x"] + 100, box["y"] + box["height"] - 45)
    expect(page.locator("#tooltip")).to_contain_text("Ready replicas2Desired replicas2")
    page.select_option("#workload", "none")
    expect(labels).not_to_contain_text("Replicas")


def test_nodes_that_follow_each_other_share_a_row_and_keep_their_names(page, show):
    run = successive_nodes_run()
    node_of = run.frames.pod_intervals.dropna(subset="node").set_index("pod")["node"]
    assert node_of.nunique() == 3
    show(run.explore())
    page.select_option("#group", "none")
    name = page.locator(".name")
    expect(name).to_have_count(1)
    expect(name).to_have_attribute("data-others", "+2")
    for pod, at in ("first", 600), ("second", 3600), ("third", 6600):
        page.locator("#slider").fill(str(at))
        expect(name).to_have_text(node_of[pod])
    name.hover()
    expect(page.locator("#tooltip h3")).to_contain_text(node_of["third"])

    # The slider is at the third node, and the pointer at the others.
    page.mouse.move(*point_at(page, 3600 / 9000, 0.9))
    expect(page.locator("#tooltip h3")).to_have_text("second")
    expect(page.locator("#tooltip")).to_contain_text(f"Node{node_of['second']}")
    page.mouse.move(*point_at(page, 600 / 9000, 0.05))
    expect(page.locator("#tooltip h3")).to_contain_text(f"{node_of['first']} at")
    page.fill("#search", node_of["first"])
    expect(page.locator(".name.found.absent")).to_have_text(node_of["first"])
    page.fill("#search", "second")
    expect(name).to_have_text(node_of["second"])
    page.mouse.click(*point_at(page, 600 / 9000, 0.95))
    expect(page.locator(".selected h3")).to_have_text("first")
    expect(name).to_have_text(node_of["first"])
    page.fill("#search", node_of["third"])
    page.locator("#search").press("Enter")
    expect(page.locator(".name.found:not(.absent)")).to_have_text(node_of["third"])


def test_each_compared_run_names_its_own_node_in_a_shared_row(page, show):
    run = successive_nodes_run()
    other = Karpenter(node_pools=[NodePool(name="other")])
    against = run.counterfactual(autoscalers=[other], progress=False)
    show(against.explore())
    page.select_option("#group", "none")
    page.fill("#search", "second")
    stays = [one.frames.pod_intervals for one in (run, run.simulation.replaced(autoscalers=[other]).run(9000))]
    nodes = [frame.loc[frame["pod"] == "second", "node"].dropna().item() for frame in stays]
    assert nodes[0] != nodes[1]
    expect(page.locator(".name")).to_have_text(nodes)


def test_evidence_is_a_list_of_fields_with_its_text_folded(page, show):
    show(two_cause_run().explore())
    page.locator(".longest .item").last.click()
    assert page.locator(".evidence dt").all_inner_texts()[1:3] == ["Requested", "Free in total"]
    expect(page.locator(".evidence")).to_contain_text("Requested2 coresFree in total0 coresUsable nodes1")
    text = page.locator(".selected details p")
    expect(text).to_be_hidden()
    page.click(".selected summary")
    page.locator("#slider").fill("300")
    expect(page.locator(".now")).to_contain_text("At 5m")
    expect(text).to_be_visible()


def test_run_of_an_earlier_release_shows_its_evidence_as_text(page, show):
    run = k8slab.load(ROOT / "tests/compat/v0_4/stored/run")
    show(run.explore())
    page.locator(".longest .item").first.click()
    expect(page.locator(".selected").get_by_text(run.longest_waits()["detail"][0])).to_be_visible()


def crowded_run(count):
    """A pod fills each node. One node fails and one is drained, so that their pods are evicted and wait."""
    nodes = {"node": ["east", "west"], "zone": ["east", "west"], "count": count // 2, "cpu": 4, "memory": "8Gi"}
    pods = {"pod": ["pod"], "count": count, "cpu": 4, "memory": "1Gi", "arrival_s": 0, "duration_s": 2000}
    simulation = k8slab.Simulation(
        k8slab.Cluster.from_frame(nodes),
        k8slab.Workload.from_frame(pods),
        faults=[ListedFailures(events=[{**DOWN, "node": "east-0"}])],
        health=Health(drains=[Drain(node="west-0", at=800, uncordon=100)]),
    )
    return simulation.run(1000, progress=False)


def test_history_of_a_pod_has_its_eviction_when_it_happened(page, show):
    show(outage_run().explore())
    page.fill("#search", "web-0")
    expect(page.locator(".selected")).to_contain_text(
        "0s: bound to a7m 30s: web-0 was evicted: taint node.kubernetes.io/unreachable11m 40s: left the node"
    )


def test_wait_follows_its_eviction_and_a_drain_counts_once(page, show):
    run = crowded_run(4)
    show(run.explore())
    expect(page.locator(".panel .labels")).to_contain_text("Failures1◆ Drains1▼ Evictions2")
    page.fill("#search", run.frames.pod_intervals.query("node == 'east-0'")["pod"].item())
    expect(page.locator(".selected")).to_contain_text(
        "7m 30s: evicted (taint node.kubernetes.io/unreachable)7m 30s: pending for"
    )


@pytest.mark.parametrize("section", [".longest", ".pending"])
def test_lists_take_clicks_during_play(page, show, section):
    show(two_cause_run().explore())
    page.locator("#slider").fill("410")
    start = drawn(page, "view.cursor")
    page.locator(f"{section} .item").first.hover()
    # Play starts after the press, because the lists would otherwise depend on the speed of the machine.
    page.mouse.down()
    page.locator("#play").dispatch_event("click")
    page.wait_for_function("(start) => view.cursor > start", arg=start)
    assert drawn(page, "view.cursor") > start
    page.mouse.up()
    assert drawn(page, "view.variants[0].pods.name[view.panels[0].selectedPod]") == "huge"


def test_two_runs_show_all_of_14_nodes_on_a_small_screen(page, show):
    page.set_viewport_size({"width": 1280, "height": 720})
    show(crowded_run(14).counterfactual(policy="most-allocated", seeds=1, progress=False).explore())
    expect(page.locator(".name")).to_have_count(28)
    hidden = "[...document.querySelectorAll('main, .names')].map((one) => one.scrollHeight - one.clientHeight)"
    assert drawn(page, hidden) == [0, 0, 0]


def test_two_runs_with_every_track_are_in_sight_and_their_first_difference_is_marked(page, show):
    page.set_viewport_size({"width": 1280, "height": 720})
    run = shrinking_run()
    faults = [ListedFailures(events=[{"at": 1800, "duration": 600, "node": run.frames.pods["node"].iloc[0]}])]
    show(run.counterfactual(faults=faults, seeds=1, progress=False).explore())
    expect(page.locator(".panel .labels").last).to_contain_text("Load: CPU")
    expect(page.locator(".lanes").last).to_be_in_viewport(ratio=1)
    assert page.locator(".lanes").last.bounding_box()["height"] > 80
    expect(page.locator("h2").last).to_contain_text("First difference at 30m")
    line = page.locator(".lanes .difference").first.bounding_box()
    assert line["x"] == pytest.approx(point_at(page, 0.5, 0)[0], abs=2)
    page.click("#difference")
    assert drawn(page, "[view.range.start, view.cursor, view.range.end]") == [1620, 1800, 1980]


def test_narrow_page_has_the_details_in_one_column_with_whole_numbers(page, show):
    page.set_viewport_size({"width": 800, "height": 720})
    show(two_cause_run().explore())
    page.click("#longest")
    expect(page.locator(".selected")).to_be_in_viewport(ratio=1)
    assert page.locator(".selected").bounding_box()["width"] > 180
    lines = page.locator("aside .quantity").evaluate_all("all => all.map((one) => one.getClientRects().length)")
    assert set(lines) == {1}
    hidden = "[...document.querySelectorAll('html, .panel aside')].map((one) => one.scrollWidth - one.clientWidth)"
    assert drawn(page, hidden) == [0, 0]


def test_longest_wait_is_the_first_of_the_list(page, show):
    """`twice` waits 100 s, and 110 s after its preemption. `once` waits 150 s."""
    pods = {"pod": ["first", "twice", "urgent", "once"], "cpu": 4, "memory": "1Gi", "priority": [0, 0, 9, 0]}
    times = {"arrival_s": [0, 0, 150, 240], "duration_s": [100, 100, 110, 10]}
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "8Gi"})
    run = k8slab.Simulation(cluster, k8slab.Workload.from_frame(pods | times)).run(600, progress=False)
    assert run.frames.pod_intervals.set_index("pod")["wait_s"].idxmax() == "once"
    show(run.explore())
    page.click("#longest")
    expect(page.locator(".selected h3")).to_have_text("twice")
    expect(page.locator(".longest .item").first).to_contain_text("twice")


def test_keys_work_after_other_controls_and_renew_the_tooltip(page, show):
    show(two_cause_run().explore())
    shown = "[view.range.start, view.range.end]"
    page.locator("#slider").fill("700")
    page.mouse.move(*point_at(page, 0.4, 0.9))
    expect(page.locator("#tooltip h3")).to_have_text("first")
    page.focus("#color")
    page.select_option("#color", "wait")
    page.keyboard.press("+")
    assert drawn(page, shown) == pytest.approx([800 / 3, 800])
    expect(page.locator("#tooltip h3")).to_have_text("late")
    page.keyboard.press("ArrowLeft")
    assert drawn(page, shown)[1] < 800
    page.keyboard.press("ArrowUp")
    expect(page.locator("#color")).to_have_value("request")

    page.fill("#search", "late")
    page.keyboard.press("Escape")
    expect(page.locator("#search")).not_to_be_focused()
    page.keyboard.press("0")
    assert drawn(page, shown) == [0, 800]
    page.locator("#slider").fill("400")
    page.locator("#slider").press("ArrowRight")
    assert drawn(page, "view.cursor") == 408


def test_start_delay_is_pale_and_counted_without_the_outage(page, show):
    pods = start_delays.pods("x", image="small")
    show(start_delays.simulate(pods, faults=[start_delays.outage(5)]).explore())
    expect(page.locator("#legend")).to_contain_text("Waits:start delay")
    expect(page.locator(".totals")).to_contain_text("Total start delay15s")
    bars = "view.panels[0].lanes.bars.source.data"
    assert drawn(page, f"[...{bars}.left]") == [0, 5, 15, 25]
    assert drawn(page, f"[...{bars}.fill_alpha]") == pytest.approx([0.4, 1, 0.4, 1])
    assert (
        drawn(
            page, "view.panels[0].strip.boxes.source.data.fill_color.filter((one) => one === START_DELAY.color).length"
        )
        == 2
    )
    page.select_option("#color", "wait")
    assert drawn(page, f"WAIT_CLASSES.find(({{ color }}) => color === {bars}.fill_color[0]).label") == "under 1m"
    page.fill("#search", "x")
    expect(page.locator(".selected")).to_contain_text(
        "0s: waited 5s for the image small, until its node went down15s: waited 10s for the image small"
    )


def test_workflows_are_named_colored_and_found(page, show):
    show(workflow_replay().runs["fcfs"].explore())
    expect(page.locator("#legend")).to_contain_text("Pods:queryreport")
    assert len(set(drawn(page, "view.panels[0].lanes.bars.source.data.fill_color"))) == 2
    page.fill("#search", "report")
    expect(page.locator("#matches")).to_have_text("5 pods")
    page.locator(".longest .item", has_text="query: scan").first.click()
    expect(page.locator(".selected")).to_contain_text("WorkflowqueryJobscan")
    found = "[...view.panels[0].found.pods].map((pod) => view.variants[0].pods.name[pod])"
    assert sorted(drawn(page, found)) == ["lookup-0", "lookup-1"]

    # Both are tasks of the job `scan`, and only the second one waited.
    for task, has_cause in ("scan-0", False), ("scan-3", True):
        page.fill("#search", task)
        expect(page.locator(".selected h3")).to_have_text(task)
        assert ("Main cause" in page.locator(".selected").inner_text()) == has_cause


def test_start_delays_count_for_the_longest_wait_and_the_total(page, show):
    # y waits 20 s for the node, and no more. z waits 5 s for the node, and then 30 s for its image.
    pods = start_delays.pods("xyz", cpu=4, image=["small", "small", "large"], submit_s=[0, 0, 25])
    show(start_delays.simulate(pods).explore())
    page.click("#longest")
    expect(page.locator(".selected h3")).to_have_text("z")
    expect(page.locator(".selected")).to_contain_text("Total wait35sOf which start delay30s")
    assert 30 < drawn(page, "view.cursor") < 60

    show(start_delays.simulate(start_delays.pods("x", image="small")).explore())  # No pod is ever pending.
    page.click("#longest")
    expect(page.locator(".selected")).to_contain_text("Total wait10s")


def test_grid_lines_follow_the_ticks(page, show):
    show(small_run().explore())
    painted = """(() => {
        const grid = Bokeh.index.get_one(view.panels[0].lanes.grid);
        const { canvas, ctx } = grid.layer;
        const row = ctx.getImageData(0, canvas.height / 2, canvas.width, 1).data;
        const isPainted = (x) => [x - 1, x, x + 1].some((near) => row[4 * near + 3] > 0);
        return view.ticker.ticks.map((at) => isPainted(Math.round(view.scale.pixel(at))));
    })()"""
    page.click("#longest")
    page.wait_for_function("() => view.ticker.ticks.at(-1) < 1800")
    page.keyboard.press("Escape")
    page.keyboard.press("0")
    page.wait_for_function("() => view.ticker.ticks.at(-1) === 3600")
    page.wait_for_timeout(1000)  # The rows are sorted again after a delay.
    assert drawn(page, painted) == [True] * 6


def test_saved_page_tells_users_of_jupyter_lab_to_trust_it(page, tmp_path):
    small_run().explore().to_html(tmp_path / "explorer.html")
    with jupyter_lab(tmp_path) as url:
        page.goto(url.format("explorer.html"))
        frame = page.frame_locator(".jp-HTMLViewer iframe")
        expect(frame.locator("b", has_text="Trust HTML")).to_be_visible()
        page.get_by_text("Trust HTML").click()
        expect(frame.locator("#status")).to_have_text("")
        expect(frame.locator("#longest")).to_be_visible()
        expect(frame.locator("b", has_text="Trust HTML")).to_have_count(0)
