"""A researcher can copy a baseline out of the package, because it uses only the public API."""

import ast
import re
from pathlib import Path

import pandas as pd
import pytest

import k8slab
from k8slab.application.jobs import baselines, planning
from k8slab.application.jobs.queue_policy import QUEUES, load_queue
from tests.support.simulation.allocation_inputs import nodes_of, pods_of

FOLDER = Path(baselines.__file__).parent
# Each queue with its file and its class.
ALLOCATORS = {
    "themis": ("themis.py", "Themis"),
    "conservative": ("conservative.py", "ConservativeBackfilling"),
    "optimus": ("optimus.py", "Optimus"),
    "gavel-las": ("gavel.py", "GavelLas"),
}


def private_uses(source):
    """Return the imports from k8slab that `planning` does not export, and the private attributes of other objects."""
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            found += [alias.name for alias in node.names if alias.name.startswith("k8slab")]
        elif isinstance(node, ast.ImportFrom) and (node.level or node.module.startswith("k8slab")):
            public = planning.__all__ if node.module == planning.__name__ else ()
            found += [alias.name for alias in node.names if alias.name not in public]
        elif isinstance(node, ast.Attribute) and ast.unparse(node.value) != "self":
            found += re.findall(r"^_[a-z]\w*", node.attr)
    return found


@pytest.mark.parametrize("file", sorted(path.name for path in FOLDER.glob("*.py")))
def test_baseline_uses_only_public_names(file):
    assert private_uses((FOLDER / file).read_text(encoding="utf-8")) == []


def test_private_names_are_found():
    source = "from k8slab.domain.cluster.columns import NEVER\nself._own = self._capacity._sizes"
    assert private_uses(source) == ["NEVER", "_sizes"]


@pytest.mark.long
@pytest.mark.parametrize(
    "name", ["themis", *(pytest.param(name, marks=pytest.mark.long) for name in ALLOCATORS if name != "themis")]
)
def test_copy_outside_the_package_runs_like_the_built_in_queue(name, tmp_path):
    file, kind = ALLOCATORS[name]
    queue = f"k8slab.QueuePolicy(when_blocked='skip', allocate={kind}(), every={QUEUES[name].every!r})"
    source = (FOLDER / file).read_text(encoding="utf-8")
    (tmp_path / "mine.py").write_text(f"{source}\nimport k8slab\nmine = {queue}\n", encoding="utf-8")
    jobs = pods_of(submit=[0, 100, 200], duration=[900, 100, 700], gpu=[1, 2, 1])
    copied, built_in = (
        k8slab.Simulation(nodes_of([2]), jobs, queue=each).run("completion", progress=False)
        for each in (load_queue("mine.py:mine", tmp_path), name)
    )
    assert not type(copied.allocator).__module__.startswith("k8slab.")
    assert copied.frames.jobs["wait_s"].max() > 0
    pd.testing.assert_frame_equal(copied.frames.pod_intervals, built_in.frames.pod_intervals)
