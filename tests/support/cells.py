"""Run code as the cells of a notebook do."""

from textwrap import dedent
from typing import Any

# A score that rises with the free CPU uses four nodes, and one that falls uses one node.
FIRST_CELL = """
import functools, math, pickle, random
import numba, numpy as np, k8slab
from k8slab import simulation as sim

cluster = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 8, "memory": "32Gi"})
workload = k8slab.Workload.from_frame({"pod": list("wxyz"), "cpu": 1, "memory": "1Gi"})
web = sim.Deployment("web", {"cpu": 1}, replicas=4)

def used(result):
    return int(result.to_frame()["node"].nunique())
"""


class Cells:
    """The variables of a notebook. `run` executes a cell, and indexing evaluates an expression."""

    def __init__(self, *cells: str) -> None:
        self._variables: dict[str, Any] = {"__name__": "__main__"}
        self.run(FIRST_CELL, *cells)

    def run(self, *cells: str) -> None:
        for cell in cells:
            exec(dedent(cell), self._variables)

    def __getitem__(self, expression: str) -> Any:
        return eval(expression, self._variables)
