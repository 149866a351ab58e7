"""Each notebook is committed with its outputs, and prints the same text when it is executed again."""

import re
import sys
import textwrap
from pathlib import Path
from typing import Any

import pytest
lazy import nbclient
lazy import nbformat

from tests.support.paths import ROOT

NOTEBOOKS = sorted((ROOT / "notebooks").glob("*.ipynb"))
LOCAL_PATH = re.compile(rf"(?:{re.escape(str(ROOT))}|/home|/Users|/root|/tmp|/site-packages)/\S*")
each_notebook = pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda path: path.stem)
# CI executes the tour, which covers the four modules. The stage `slowest` executes the others.
IN_CI = ("00",)
each_notebook_mostly_for_release = pytest.mark.parametrize(
    "path",
    [pytest.param(path, marks=[] if path.stem.startswith(IN_CI) else [pytest.mark.release]) for path in NOTEBOOKS],
    ids=lambda path: path.stem,
)
# The tour invites readers to change its numbers, so its exact conclusions are checked here.
TOUR_CONCLUSIONS = """
nodes_used = comparison.means().set_index("policy")["nodes_used"]
recovery_s = incident.recoveries.set_index("workload")["recovery_s"]
assert nodes_used["first-fit+fullest"] < nodes_used["kube-default"]
assert nodes_used["first-fit+fullest"] >= nodes_used["best-fit"]
assert recovery_s["shop"] - recovery_s["api"] == 240
assert burst.frames.end_to_end.query("missed_percent > 0")["start_s"].tolist() == list(range(120, 210, 15))
assert service.frames.replicas["ready"].tolist()[-4:] == [142, 128, 128, 150]
assert service.get_cluster_stats()["ready_nodes"] == 20
"""


def _read(path: Path) -> Any:
    # nbformat is imported here because it takes a second, which would slow down test collection. Its optional IRI
    # validator takes four more, and no notebook needs it.
    sys.modules.setdefault("rfc3987_syntax", None)
    return nbformat.read(path, as_version=4)


def _code_cells(path: Path) -> list[Any]:
    return [cell for cell in _read(path).cells if cell.cell_type == "code"]


def _outputs(cells: list[Any]) -> list[Any]:
    return [output for cell in cells for output in cell.outputs]


def _printed(cells: list[Any], *streams: str) -> str:
    streams = streams or ("stdout", "stderr")
    return "".join(output.text for output in _outputs(cells) if output.get("name") in streams)


def test_notebooks_are_numbered_consecutively() -> None:
    assert [path.name[:3] for path in NOTEBOOKS] == [f"{number:02}-" for number in range(len(NOTEBOOKS))]


@pytest.mark.long
@each_notebook
def test_notebook_is_committed_executed(path: Path) -> None:
    cells = _code_cells(path)
    assert [cell.execution_count for cell in cells] == list(range(1, len(cells) + 1)), "restart and run all cells"
    outputs = _outputs(cells)
    assert not [o for o in outputs if o.output_type == "error" or o.get("name") == "stderr"]
    assert not [output for output in outputs if output.get("data") == {}]
    assert any("image/png" in output.get("data", {}) for output in outputs), "the notebook has no plot"


@each_notebook
def test_notebook_outputs_contain_no_local_paths(path: Path) -> None:
    for output in _outputs(_code_cells(path)):
        data = output.get("data", {})
        for text in (output.get("text", ""), data.get("text/plain", ""), data.get("text/html", "")):
            assert not LOCAL_PATH.findall(text)


@each_notebook
def test_notebook_has_question_seed_and_assertion(path: Path) -> None:
    notebook = _read(path)
    title = notebook.cells[0].source.splitlines()[0]
    assert title.startswith("# ")
    assert title.endswith("?")
    sources = [cell.source for cell in notebook.cells if cell.cell_type == "code"]
    assert "SEED = 7" in sources[0].splitlines()
    assert any(line.startswith("assert ") for source in sources for line in source.splitlines())


@each_notebook
def test_notebook_imports_only_ports_from_the_domain(path: Path) -> None:
    code = "\n".join(cell.source for cell in _read(path).cells if cell.cell_type == "code")
    assert not re.findall(r"k8slab\.domain\b(?!\.ports\b).*|from k8slab import .*\bdomain\b", code)


@each_notebook
def test_index_shows_the_title_of_the_notebook(path: Path) -> None:
    title = _read(path).cells[0].source.splitlines()[0].removeprefix("# ")
    assert f"| {path.name[:2]}. [{title}]({path.name}) |" in (ROOT / "notebooks/README.md").read_text(encoding="utf-8")


def test_index_lists_every_notebook_once() -> None:
    index = (ROOT / "notebooks/README.md").read_text(encoding="utf-8")
    assert sorted(re.findall(r"\]\((.*\.ipynb)\)", index)) == [path.name for path in NOTEBOOKS]


@pytest.mark.long
@pytest.mark.compiled
@each_notebook_mostly_for_release
def test_notebook_reproduces_committed_output(path: Path, tmp_path: Path) -> None:
    notebook = _read(path)
    before = _printed(_code_cells(path))
    if path.stem == "00-tour":
        [cell for cell in notebook.cells if cell.cell_type == "code"][-1].source += TOUR_CONCLUSIONS
    # Use a temporary working directory, because some notebooks write files.
    nbclient.NotebookClient(notebook, timeout=300, resources={"metadata": {"path": str(tmp_path)}}).execute()
    after = [cell for cell in notebook.cells if cell.cell_type == "code"]
    assert _printed(after) == before
    assert not _printed(after, "stderr")


@pytest.mark.long
def test_notebook_shows_a_returned_figure_once(tmp_path: Path) -> None:
    notebook = _read(NOTEBOOKS[0])
    create = "figure = plt.figure(FigureClass=style.ReturnedFigure)\nfigure.subplots()\n"
    imports = "%matplotlib inline\nimport matplotlib.pyplot as plt\nfrom k8slab.analysis import style\n"
    notebook.cells = _code_cells(NOTEBOOKS[0])[:2]
    notebook.cells[0].source = f"{imports}{create}figure"
    notebook.cells[1].source = create
    nbclient.NotebookClient(notebook, timeout=300, resources={"metadata": {"path": str(tmp_path)}}).execute()
    assert [sum("image/png" in output.get("data", {}) for output in cell.outputs) for cell in notebook.cells] == [1, 1]


@pytest.mark.long
def test_progress_leaves_no_empty_output_and_no_plot_prints_its_axes(tmp_path: Path) -> None:
    readme = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(encoding="utf-8"), re.DOTALL)
    example = next(source for source in readme if ".plot" in source)
    notebook = _read(NOTEBOOKS[0])
    notebook.cells = _code_cells(NOTEBOOKS[0])[:2]
    notebook.cells[0].source = textwrap.dedent("""
        from k8slab.experiments import progress
        progress.SHOW_DELAY_S = 0
        print("before")
        with progress.progress_bar("counting", 2) as bar:
            bar.announce_compilation()
            bar.advance()
    """)
    notebook.cells[1].source = example
    nbclient.NotebookClient(notebook, timeout=600, resources={"metadata": {"path": str(tmp_path)}}).execute()
    before, notice, line = notebook.cells[0].outputs
    assert before.text == "before\n"
    assert "compiling" in notice.data["text/plain"]
    assert re.fullmatch(r"counting: \d+ s", line.data["text/plain"])
    assert "execute_result" not in [output.output_type for output in notebook.cells[1].outputs]
