"""Run the examples in README.md and docs/, and check links and reference tables against the code.

The conventions for code blocks are in docs/internals/contributing.md.
"""

import builtins
import re
import runpy
import symtable
from dataclasses import fields
from importlib import import_module

import pytest

import k8slab
from k8slab import simulation
from k8slab.analysis.raft.plots import LabPlots
from k8slab.analysis.runtime.plots.run_plots import RunPlots
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe
from k8slab.experiments.jobs.report import ReplayPlots
from k8slab.experiments.node_autoscaling.backtest_plots import BacktestPlots
from k8slab.experiments.runtime.scenario import AUTOSCALERS, TOP_LEVEL_KEYS, WORKLOADS, parse_scenario
from k8slab.experiments.runtime.scenario_health import DETECTORS
from k8slab.experiments.scheduling.output.plots import ComparisonPlots, PlacementPlots
from k8slab.experiments.sweeps.plots import SweepPlots
from k8slab.simulation.distributions import DISTRIBUTIONS
from k8slab.simulation.health.fault_kinds import KINDS as FAULTS
from k8slab.simulation.workloads.arrivals import ARRIVALS
from tests.support.documentation import ADAPTERS_PAGE, FENCE, Block, blocks, read, run_examples, write_files
from tests.support.paths import ROOT

PAGES = ["README.md", *sorted(file.relative_to(ROOT).as_posix() for file in ROOT.glob("docs/**/*.md"))]
# Their searches and sweeps take from 15 s to a minute.
SLOW_PAGES = (
    "docs/guides/autoscaling.md",
    "docs/guides/healing.md",
    "docs/guides/plans.md",
    "docs/reference/plots.md",
    "docs/start/tutorial-research.md",
)


def pages_with(language: str) -> list[str]:
    return [page for page in PAGES if any(block.language == language for block in blocks(read(page)))]


def sections(page: str) -> dict[str, str]:
    """Return the text under each heading, without code blocks, by the heading's anchor."""
    _, *parts = re.split(r"^#+ (.*)$", FENCE.sub("", read(page)), flags=re.MULTILINE)
    anchors = [re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in parts[::2]]
    return dict(zip(anchors, parts[1::2], strict=True))


def code_spans(text: str) -> set[str]:
    return {span.strip("[]") for span in re.findall(r"`([^`]+)`", text)}


def test_output_is_only_a_text_block_that_follows_directly():
    text = "```python\na\n```\n\n```text\n1\n```\n```python\nb\n```\nProse.\n```text\n2\n```\n"
    found = [block for block in blocks(text) if block.language == "python"]
    assert found == [Block("python", "a\n", 1, "1\n"), Block("python", "b\n", 8, None)]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize(
    "page",
    [
        pytest.param(page, marks=pytest.mark.release if page in SLOW_PAGES else ())
        for page in pages_with("python")
        if page != ADAPTERS_PAGE
    ],
)
def test_python_examples_print_the_output_shown(page, tmp_path, monkeypatch, capsys):
    run_examples(page, blocks(read(page)), tmp_path, monkeypatch, capsys)


def hook_links():
    """Return the page and the anchor of the last link in each row of the table of hooks."""
    rows = [line for line in read("docs/guides/algorithms.md").splitlines() if line.startswith("| ")][1:]
    return [re.findall(r"\]\(([\w-]+\.md)#?([\w-]*)\)", row)[-1] for row in rows]


@pytest.mark.parametrize(("page", "anchor"), hook_links())
def test_each_hook_has_an_example_that_needs_no_other(page, anchor):
    text = read(f"docs/guides/{page}")
    heading = re.search(f"^#+ {anchor.replace('-', '[ -]')}$", text, flags=re.IGNORECASE | re.MULTILINE)
    code = next(block.code for block in blocks(text[heading.start() if anchor else 0 :]) if block.language == "python")
    tables = [symtable.symtable(code, page, "exec")]
    for table in tables:
        tables += table.get_children()
    defined = {item.get_name() for item in tables[0].get_symbols() if item.is_assigned() or item.is_imported()}
    used = {item.get_name() for table in tables for item in table.get_symbols() if item.is_global()}
    assert used - defined - set(dir(builtins)) == set()


@pytest.mark.long
@pytest.mark.parametrize("page", pages_with("toml"))
def test_toml_examples_are_valid_scenarios(page, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    write_files(blocks(read(page)), tmp_path)
    for block in blocks(read(page)):
        if block.language == "toml":
            assert parse_scenario(block.code, f"{page}, line {block.line}", folder=tmp_path).simulation.parts


@pytest.mark.parametrize("page", PAGES)
def test_relative_links_have_targets(page):
    broken = []
    for link in re.findall(r"\]\(([^)\s]+)\)", FENCE.sub("", read(page))):
        path, _, anchor = link.partition("#")
        target = (ROOT / page).parent / path if path else ROOT / page
        if "://" not in link and (not target.exists() or (anchor and anchor not in sections(str(target)))):
            broken.append(link)
    assert broken == []


@pytest.mark.parametrize("page", PAGES)
def test_source_paths_exist(page):
    layers = "|".join(folder.name for folder in (ROOT / "k8slab").iterdir() if folder.is_dir())
    paths = re.findall(rf"[` ]((?:{layers}|k8slab|tests|benchmarks)/[\w/]*(?:\.py|\.toml|/))[` \n]", read(page))
    assert [path for path in paths if not (ROOT / path).exists() and not (ROOT / "k8slab" / path).exists()] == []


def test_section_pages_list_every_page_once():
    def listed(page):
        return re.findall(r"^[|-] \[[^]]+\]\(([^)]+)\)", read(page), re.MULTILINE)

    assert [link for link in listed("README.md") if link.count("/") == 1] == [
        f"docs/{page}" for page in listed("docs/index.md")
    ]
    sections = ("index", "start", "reference", "internals")
    found = [file for section in sections for file in listed(f"docs/{section}.md")]
    found += re.findall(r"\]\(((?:guides|reference)/[^)]+)\)", read("docs/guides.md"))
    assert sorted(["index.md", *found]) == sorted(page.removeprefix("docs/") for page in PAGES[1:])


def test_benchmark_of_a_custom_detector_needs_only_public_names():
    page = (ROOT / "docs/guides/healing.md").read_text(encoding="utf-8")
    (code,) = [block for block in re.findall(r"```python\n(.*?)```", page, re.DOTALL) if "def deadlines" in block]
    assert ".to_html(" in code
    assert re.findall(r"from k8slab.*", code) == ["from k8slab import simulation as sim"]
    assert set(re.findall(r"k8slab\.(\w+)", code)) <= set(k8slab.__all__)
    assert set(re.findall(r"sim\.(\w+)", code)) <= set(k8slab.simulation.__all__)


def test_benchmark_of_a_custom_autoscaler_needs_only_public_names():
    blocks = re.findall(r"```python\n(.*?)```", read("docs/guides/autoscaling.md"), re.DOTALL)
    (code,) = [block for block in blocks if "suite=" in block]
    assert "def reconcile" in code
    assert ".to_html(" in code
    assert set(re.findall(r"k8slab\.(\w+)", code)) <= set(k8slab.__all__)


def test_metrics_page_matches_the_definitions():
    page = read("docs/reference/metrics.md")
    assert runpy.run_path(str(ROOT / "docs/metrics.py"))["updated"](page) == page, "run: python docs/metrics.py"


def test_api_page_lists_every_public_name():
    listed = {span.removeprefix("k8slab.") for span in code_spans(read("docs/reference/api.md"))}
    assert set(k8slab.__all__) - listed == {"__version__"}


def test_plots_page_shows_every_plot_method():
    owners = (PlacementPlots, ComparisonPlots, RunPlots, ReplayPlots, BacktestPlots, SweepPlots, LabPlots)
    names = {name for owner in owners for name in dir(owner) if not name.startswith("_")}
    assert names - set(re.findall(r"\.plot\.(\w+)\(", read("docs/reference/plots.md"))) == set()


def keys_of(*classes: type) -> set[str]:
    return {field.name.removesuffix("_ns") for cls in classes for field in fields(cls) if field.init}


def scenario_keys() -> dict[str, set[str]]:
    """Return the keys and kinds that the parser accepts, by the section of the reference that must list them."""
    kinds = {
        kind: {kind, *keys_of(getattr(import_module(path.partition(":")[0]), path.partition(":")[2]))}
        for kind, path in AUTOSCALERS.items()
    }
    s = simulation
    return {
        "top-level": set(TOP_LEVEL_KEYS),
        "traces-and-streams": {*ARRIVALS, *DISTRIBUTIONS}
        | keys_of(s.PodStream, *ARRIVALS.values(), *DISTRIBUTIONS.values()),
        "workloads": {*WORKLOADS} | keys_of(*WORKLOADS.values(), s.Usage, s.Load),
        "updates": keys_of(s.WorkloadUpdate),
        "node-autoscalers": kinds.pop("cluster")
        | kinds.pop("karpenter")
        | keys_of(s.NodeGroup, s.NodePool, s.NodeBudget),
        "descheduler": kinds.pop("descheduler"),
        "pod-autoscalers": keys_of(s.Metric, s.ScalingBehavior, s.AutoscalerFlags).union(*kinds.values()),
        "faults": {*FAULTS} | keys_of(*FAULTS.values()),
        "health": {*DETECTORS} | keys_of(s.Health, Probes, Probe, *DETECTORS.values()) - {"budgets", "drains"},
        "budgets-and-drains": keys_of(s.DisruptionBudget, s.Drain),
        "namespaces": keys_of(s.Namespace, s.Quota, s.LimitRange),
        "store": keys_of(s.Store),
    }


def test_scenario_reference_lists_every_key():
    text = sections("docs/reference/scenarios.md")
    missing = {section: keys - code_spans(text[section]) for section, keys in scenario_keys().items()}
    assert {section: keys for section, keys in missing.items() if keys} == {}
