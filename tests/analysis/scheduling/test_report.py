"""The comparison report is self-contained, complete and deterministic, and its sample code runs."""

import base64
import re
from dataclasses import replace
from html.parser import HTMLParser
from pathlib import Path

import matplotlib.pyplot as plt
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab.errors import OutputError
from k8slab.experiments.result_report import differences_sections
from k8slab.experiments.scheduling.comparison import Comparison
from k8slab.experiments.scheduling.output.comparison_plots import allocation_panels
from k8slab.experiments.scheduling.output.report import render

_VOID = {"meta", "img", "br", "link", "input", "hr"}


@pytest.fixture(scope="module")
def comparison() -> Comparison:
    cluster, workload = k8slab.Cluster.synthetic(12, seed=3), k8slab.Workload.synthetic(240, classes=20, seed=3)
    return k8slab.compare(cluster, workload, ["kube-default", "best-fit", "first-fit"], range(8), progress=False)


@pytest.fixture(scope="module")
def html(comparison: Comparison) -> str:
    return render(comparison)


@pytest.mark.long
def test_notes_on_the_tests_do_not_depend_on_the_order_of_the_metrics(comparison: Comparison) -> None:
    without_values = replace(comparison, frame=comparison.frame.assign(imbalance_percent=float("nan")))
    metrics = [comparison.headline, "imbalance_percent"]
    for ordered in (metrics, metrics[::-1]):
        assert "Holm" in str(differences_sections(without_values, ordered, "kube-default"))
    assert "Holm" not in str(differences_sections(without_values, metrics[1:], "kube-default"))


class _Page(HTMLParser):
    """Collects the tags and text of a page, and checks that the tags nest."""

    def __init__(self, html: str) -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.text = ""
        self._open: list[str] = []
        self.feed(html)
        assert not self._open, f"never closed: {self._open}"

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))
        if tag not in _VOID:
            self._open.append(tag)

    def handle_endtag(self, tag: str) -> None:
        assert self._open.pop() == tag, f"</{tag}> closes another"

    def handle_data(self, data: str) -> None:
        self.text += data


@pytest.mark.long
def test_report_is_self_contained(html: str) -> None:
    page = _Page(html)
    for tag, attributes in page.tags:
        assert tag not in ("script", "link", "iframe", "object")
        for name in ("src", "href", "srcset"):
            assert (attributes.get(name) or "data:").startswith(("data:", "#"))
    style = html[html.index("<style>") : html.index("</style>")]
    assert "url(" not in style
    assert "@import" not in style


@pytest.mark.long
def test_images_are_embedded_and_have_alt_text(html: str) -> None:
    images = [attributes for tag, attributes in _Page(html).tags if tag == "img"]
    assert len(images) == 9
    for attributes in images:
        assert attributes["alt"]
        kind, _, data = str(attributes["src"]).partition(",")
        assert kind == "data:image/svg+xml;base64"
        svg = base64.b64decode(data, validate=True).decode()
        assert "<svg" in svg
        names = r'xmlns(:\w+)?="[^"]*"|<!DOCTYPE.*?>|<metadata>.*?</metadata>'  # these load nothing
        assert "http" not in re.sub(names, "", svg, flags=re.DOTALL)


@pytest.mark.usefixtures("undrawn")
@pytest.mark.long
def test_report_shows_inputs_and_results(comparison: Comparison) -> None:
    text = " ".join(_Page(render(comparison)).text.split())
    assert " ".join(comparison.text.split()) in text.replace("−", "-")
    assert "kube-default, best-fit and first-fit on 12 nodes and 240 pods" in text
    manifest = comparison.manifest()
    for piece in (manifest["cluster"]["sha256"], manifest["workload"]["sha256"], manifest["result"]["sha256"]):
        assert piece in text
    for policy in comparison.policies:
        assert policy.summary in text
    for heading in ("best first", "Differences from kube-default", "Continue in Python", "Inputs and settings"):
        assert heading in text


@pytest.mark.long
def test_rendering_is_deterministic_and_closes_its_figures(comparison: Comparison, html: str) -> None:
    before = plt.get_fignums()
    assert render(comparison) == html
    assert plt.get_fignums() == before


@pytest.mark.long
def test_sample_code_reproduces_the_comparison(
    comparison: Comparison, html: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = _code(html)
    assert "k8slab.Cluster.synthetic(12, zones=3, seed=3)" in code
    monkeypatch.chdir(tmp_path)
    namespace: dict[str, object] = {}
    exec(compile(code, "report.html", "exec"), namespace)
    plt.close("all")
    again = namespace["comparison"]
    assert isinstance(again, Comparison)
    assert again.content_hash() == comparison.content_hash()
    assert (tmp_path / "custom.html").stat().st_size > 100_000


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("others", [["best-fit"], []], ids=["with a built-in policy", "alone"])
def test_sample_code_runs_if_the_users_own_policy_wins(comparison, others, tmp_path, monkeypatch, undrawn):
    mine = k8slab.policy("best-fit").renamed("mine")
    own = k8slab.compare(comparison.cluster, comparison.workload, [mine, *others], range(1), progress=False)
    assert own.ranked()[0] == "mine"
    monkeypatch.chdir(tmp_path)
    namespace = {}
    exec(_code(render(own)), namespace)
    plt.close("all")
    assert namespace["placement"].policy.name == (others or ["kube-default"])[0]


@pytest.mark.long
def test_contents_link_to_every_section(html):
    anchors = [attributes["id"] for tag, attributes in _Page(html).tags if "id" in attributes]
    assert len(anchors) == html.count("<section")
    links = [attributes["href"] for tag, attributes in _Page(html).tags if tag == "a"]
    assert links == [f"#{anchor}" for anchor in anchors]
    assert html.index(">Continue in Python</a>") < html.index("<section")


def _code(html: str) -> str:
    class Code(HTMLParser):
        inside, found = False, ""

        def handle_starttag(self, tag: str, attrs: object) -> None:
            self.inside = self.inside or tag == "pre"

        def handle_endtag(self, tag: str) -> None:
            self.inside = self.inside and tag != "pre"

        def handle_data(self, data: str) -> None:
            self.found += data if self.inside else ""

    parser = Code()
    parser.feed(html[html.index("<h2>Continue in Python") : html.index("<h2>Inputs and settings")])
    return parser.found


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_names_and_sources_are_escaped(comparison: Comparison) -> None:
    hostile = "<script>alert('x')</script>&amp;"
    cluster = replace(comparison.cluster, source=hostile)
    policy = k8slab.policy("best-fit").renamed(hostile)
    html = render(k8slab.compare(cluster, comparison.workload, [policy, "random"], range(2), progress=False))
    page = _Page(html)
    assert "script" not in {tag for tag, _ in page.tags}
    assert hostile in page.text


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("policies", "seeds"),
    [
        (["best-fit"], 1),
        pytest.param(["best-fit"], 3, marks=pytest.mark.long),
        pytest.param(["best-fit", "random"], 1, marks=pytest.mark.long),
    ],
)
def test_report_with_few_policies_or_seeds_shows_no_nan(
    comparison: Comparison, policies: list[str], seeds: int, request: pytest.FixtureRequest
) -> None:
    if len(policies) > 1 or seeds > 1:  # The first case draws the plots of both one policy and one seed.
        request.getfixturevalue("undrawn")
    result = k8slab.compare(comparison.cluster, comparison.workload, policies, range(seeds), progress=False)
    assert "nan" not in _Page(render(result)).text.split()


@pytest.mark.long
def test_report_states_that_no_pod_was_placed(tmp_path: Path) -> None:
    giants = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu (cores)": [1000, 1000], "memory": ["1Gi", "1Gi"]})
    result = k8slab.compare(k8slab.Cluster.synthetic(3), giants, ["best-fit", "random"], range(3), progress=False)
    path = result.to_html(tmp_path / "new" / "report.html")
    assert "No policy placed any of the 2 pods" in path.read_text(encoding="utf-8")


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_unwritable_path_raises_output_error(comparison: Comparison, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(OutputError, match="cannot write"):
        comparison.to_html(tmp_path / "file" / "report.html")


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_openb_report_shows_the_loader_and_citation() -> None:
    cluster, workload = k8slab.datasets.openb()
    few = workload.take(range(300))
    assert few.source == workload.source
    html = render(k8slab.compare(cluster, few, ["first-fit"], [0], order="given", progress=False))
    assert "cluster, workload = k8slab.datasets.openb()" in html
    assert 'k8slab.compare(cluster, workload, policies, seeds=range(1), order="given")' in _code(html)
    assert "USENIX ATC 2023" in html
    assert "GPU model: devices" in _Page(html).text


@pytest.mark.long
def test_allocation_panels_are_sorted_by_final_allocation(comparison: Comparison) -> None:
    figure = Figure(layout="constrained")
    worst, *_, best = reversed(comparison.ranked())
    allocation_panels(comparison, [worst, best], figure.subplots())
    shown = [ax for ax in figure.axes if ax.get_title(loc="left")]
    column = f"{comparison.dominant}_allocated_percent"
    last = comparison.curves.groupby(["policy", "seed"])[column].last().groupby("policy").mean()
    assert [ax.get_title(loc="left") for ax in shown] == list(last[[worst, best]].sort_values(ascending=False).index)
    for ax in shown:
        drawn = ax.get_lines()[-1]
        assert drawn.get_ydata()[-1] == pytest.approx(last[ax.get_title(loc="left")])


def test_placements_of_one_workload_have_the_same_legend(comparison: Comparison) -> None:
    legends = []
    for policy in ("best-fit", comparison.ranked()[-1]):
        ax = Figure().subplots()
        comparison.placement(policy, 0).plot.packing(nodes=3, ax=ax)
        legends.append([text.get_text() for text in ax.get_legend().get_texts() if text.get_text()[:4] != "free"])
    assert legends[0] == legends[1]
    assert len(legends[0]) >= 2
