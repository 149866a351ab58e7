"""Mutants of the group placement kernels: one source passage is replaced, and the result runs as plain Python."""

from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

KERNELS = "k8slab.kernels.scheduling"
# In import order: each module imports from those before it.
FILES = ("group_forest", "group_counts", "group_placement")


class Mutant(NamedTuple):
    """A mutation that replaces `right` with `wrong` in `file`."""

    name: str
    file: str
    right: str
    wrong: str


MUTANTS = [
    Mutant("tie goes to the wrong node", "group_placement", "lowest = min(lowest, descend(",
           "lowest = max(0, descend("),
    Mutant("cell nodes are never chosen", "group_placement", "if in_cell else 0):", "if False else 0):"),
    Mutant("every marked node is excluded", "group_counts",
           "if _is_excluded(node, selector_class, marks, usage, inter_pod):", "if True:"),
    Mutant("mark is not propagated", "group_counts", "if propagate and was_feasible:", "if False:"),
    Mutant("marked node still counts", "group_counts", "forest.fits[group, c] -= np.int32(was_feasible)", "pass"),
    Mutant("minimum count is stale", "group_counts", "if marks.counters[counter, DOMAINS_AT_MIN] == 0:", "if False:"),
    Mutant("skew is off by one", "group_placement", "high = rows[j, 2] + (", "high = 1 + rows[j, 2] + ("),
    Mutant("self-affinity exception is lost", "group_placement", "(rows[j, 2] == 0) | (usage",
           "(rows[j, 2] >= 0) | (usage"),
    Mutant("groups count as nodes", "group_placement", "nodes += scratch.candidates[COUNT, i] if", "nodes += 1 if"),
    Mutant("affinity score is ignored", "group_placement", "if maximum > minimum:", "if maximum >= minimum + 1e9:"),
    Mutant("entry scores are stale", "group_counts", "= value[marks.classes[j, CLASS]]", "+= 0"),
    Mutant("used ports count as free", "group_forest", "if usage.ports[inter_pod.rows[j, 0], node]:", "if False:"),
]  # fmt: skip


def load_mutant(mutant: Mutant) -> Any:
    """Return the mutated `place_by_groups` as plain Python, because compiling it takes 20 s."""
    package = import_module(KERNELS)
    names: dict[str, dict[str, Any]] = {}
    for name in FILES:
        source = (Path(str(package.__file__)).parent / f"{name}.py").read_text(encoding="utf-8")
        if name == mutant.file:
            assert source.count(mutant.right) >= 1, f"{mutant.name}: nothing to replace in {name}.py"
            source = source.replace(mutant.right, mutant.wrong)
        source = source.replace("from k8slab.kernels._numba.jit import", f"from {__name__} import")
        space: dict[str, Any] = {"__name__": f"{KERNELS}.{name}"}
        exec(compile(source, f"{name}.py", "exec"), space)
        for key, value in list(space.items()):
            # Redirect imports between these modules to their copies.
            home = str(getattr(value, "__module__", "")).removeprefix(f"{KERNELS}.")
            space[key] = names[home][key] if home in names else value
        names[name] = space
    return names["group_placement"]["place_by_groups"]


def kernel(function: Any) -> Any:
    """Replace the numba decorator with a no-op."""
    return function


no_refcount_kernel = kernel
