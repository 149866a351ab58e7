"""A small result of every kind, and all that it shows and saves."""

import tempfile
from dataclasses import replace
from pathlib import Path

import matplotlib.pyplot as plt
import numpy as np

import k8slab
from k8slab.conformance.runner import CaseResult, Conformance, suite
from k8slab.experiments.fgd.reproduce import reproduce_fgd
from tests.compat.pickled_results import RESULTS, SERIAL, loaded, nodes, pods, run


def reproduction():
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "openb_node_list_gpu_node.csv").write_text("sn,cpu_milli,memory_mib,gpu,model\na,32000,65536,4,T4")
        (folder / "openb_pod_list_default.csv").write_text(
            "name,cpu_milli,memory_mib,num_gpu,gpu_milli\np,1000,1024,1,500"
        )
        result = reproduce_fgd(folder, folder / "out", traces=["default"], policies=["05-BestFit"], seeds=[1], **SERIAL)
    return replace(result, published=result.curves)


def conformance():
    counts = {("NodePorts", "verdicts"): 2}
    return Conformance(suite("kube-scheduler"), (CaseResult("ports", "ports-0", (), passed=True),), counts, counts, {})


KINDS = RESULTS | {
    "run": run,
    "loaded run": lambda: loaded(run()),
    "replay": lambda: k8slab.replay(pods(), nodes(), ["fcfs", "sjf"], **SERIAL),
    "counterfactual": lambda: run().counterfactual(policy="most-allocated"),
    "reproduction": reproduction,
    "conformance": conformance,
}


def plotted(figure):
    """Return the texts and the coordinates of a figure."""
    parts = [text.get_text() for text in figure.texts]
    for ax in figure.axes:
        parts += [ax.get_title("left"), ax.get_xlabel(), ax.get_ylabel(), *(text.get_text() for text in ax.texts)]
        parts += [ax.dataLim.bounds, *(line.get_xydata().tolist() for line in ax.lines)]
        parts += [points.get_offsets().tolist() for points in ax.collections]
        parts += [patch.get_patch_transform().get_matrix().tolist() for patch in ax.patches]
    return str(parts)


def statements(result):
    """Return the text, the rows, the methods paragraph and the manifest, as far as the result has them."""
    found = {name: getattr(result, name)() for name in ("methods", "manifest") if hasattr(result, name)}
    if hasattr(result, "to_frame"):
        found["rows"] = result.to_frame().to_csv()
    return found | {"text": result.text}


def outputs(result):
    """Return `statements`, the other texts, the default plot, the report and the saved files."""
    found = statements(result)
    for name in "__repr__", "_repr_html_", "to_dict", "to_latex", "headline", "commands", "notes", "summary":
        member = getattr(result, name, None)
        if not hasattr(member, "columns"):
            found[name] = str(member() if callable(member) else member)
    if hasattr(result, "plot") and not isinstance(result, k8slab.Run):
        found["plot"] = plotted(np.ravel(result.plot())[0].figure)
        plt.close("all")
    with tempfile.TemporaryDirectory() as folder:
        if hasattr(result, "save"):
            result.save(Path(folder))
        if hasattr(result, "to_html") and not Path(folder, "report.html").exists():
            result.to_html(Path(folder, "report.html"))
        return found | {file.name: file.read_bytes() for file in Path(folder).iterdir()}
