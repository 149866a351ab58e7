"""LaTeX tables, figures for papers and methods paragraphs."""

import re

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.plotting.figure_export import WIDTHS, _fit
from k8slab.analysis.reports.latex import latex_table
from k8slab.errors import InputError


@pytest.fixture(scope="module")
def comparison():
    cluster, workload = k8slab.datasets.openb()
    policies = ["first-fit", k8slab.policy("best-fit").renamed("[50%_&_$x$]")]
    nodes = k8slab.Cluster.from_frame(cluster.to_frame().head(4))
    return k8slab.compare(nodes, workload.take(np.arange(60)), policies, range(5), progress=False)


def test_table_has_booktabs_rules_and_escaped_text(tmp_path):
    table = pd.DataFrame({"name": ["[a]_b", "α<~^\\"], "gap (%)": ["−1.5", "#2 & {3}"]})
    text = latex_table(table, tmp_path / "table.tex", r"95 % CI of $x_1$ in a_b, see \ref{fig_1} and 5\%", "tab:a_b")
    assert (tmp_path / "table.tex").read_text() == text
    assert text.splitlines() == [
        r"\begin{table}",
        r"\centering",
        r"\caption{95 \% CI of $x_1$ in a\_b, see \ref{fig_1} and 5\%}",
        r"\label{tab:a_b}",
        r"\begin{tabular}{lr}",
        r"\toprule",
        r"name & gap (\%) \\",
        r"\midrule",
        r"{[}a]\_b & $-$1.5 \\",
        r"$\alpha$\textless{}\textasciitilde{}\textasciicircum{}\textbackslash{} & \#2 \& \{3\} \\",
        r"\bottomrule",
        r"\end{tabular}",
        r"\end{table}",
    ]


@pytest.mark.long
def test_both_tables_of_a_comparison_are_escaped(comparison):
    table = comparison.table()
    for text in (comparison.to_latex(), table.to_latex(), table.set_index("policy").to_latex()):
        assert r"{[}50\%\_\&\_\$x\$]" in text
        assert r"(\%)" in text
        assert not re.search(r"(?<!\\)[%_](?!\n)", text)
    assert r"policy & pods placed \\" in comparison.to_latex(metrics="placed")


@pytest.mark.long
def test_pdf_has_column_width_and_no_type_3_font(comparison, tmp_path):
    ax = comparison.plot.allocation()
    size, title = ax.figure.get_size_inches().tolist(), ax.get_title(loc="left")
    content = k8slab.save_figure(ax, tmp_path / "figure.pdf").read_bytes()
    assert float(re.search(rb"/MediaBox \[ 0 0 ([0-9.]+)", content)[1]) == pytest.approx(3.33 * 72)
    assert (ax.figure.get_size_inches().tolist(), ax.get_title(loc="left")) == (size, title)
    ax.figure.savefig(tmp_path / "direct.pdf")
    for pdf in (content, (tmp_path / "direct.pdf").read_bytes()):
        assert b"/FontFile2" in pdf
        assert b"/Type3" not in pdf


@pytest.mark.long
def test_svg_has_the_requested_width_and_is_reproducible(comparison, tmp_path):
    ax = comparison.plot.policies()
    first, second = (k8slab.save_figure(ax, tmp_path / name, width="page").read_text() for name in ("a.svg", "b.svg"))
    assert 'width="504pt"' in first
    assert first == second
    for arguments, message in ({"path": "a.jpg"}, "ends in .pdf"), ({"path": "a.pdf", "width": 0}, "width is 0"):
        with pytest.raises(InputError, match=message):
            k8slab.save_figure(ax, **arguments)


@pytest.mark.long
def test_report_has_the_methods_and_cites_the_data(comparison, tmp_path, undrawn):
    methods = comparison.methods()
    assert "We placed 60 pods on 4 nodes" in methods
    assert "with 5 seeds (0 to 4)" in methods
    assert methods.count("GPU-Sharing Workloads with Fragmentation Gradient Descent. USENIX ATC 2023.") == 1
    page = comparison.to_html(tmp_path / "report.html").read_text(encoding="utf-8")
    assert re.search("<h2>Methods</h2></summary><div [^>]*>\\s*<p>We placed 60 pods.*Data citation: Weng", page)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("width", ["column", 5.5])
def test_title_stays_above_the_legend_of_a_panel(width):
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=3))
    hpa = sim.HorizontalAutoscaler("web", 1, 10, target=60)
    run = k8slab.Simulation(k8slab.Cluster.synthetic(2), web, autoscalers=[hpa]).run("10m", progress=False)
    figure = run.plot.autoscaling().figure
    _fit(figure, WIDTHS.get(width, width), None, 8, title=True)
    figure.draw_without_rendering()
    title = figure.axes[0]._left_title.get_window_extent()
    assert figure.axes[0].get_legend().get_window_extent().y1 <= title.y0 < title.y1 <= figure.bbox.y1
