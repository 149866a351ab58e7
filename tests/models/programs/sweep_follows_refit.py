"""A stored sweep repeats its runs after the model in a dataclass was fitted again."""

import sys
import tempfile
from dataclasses import dataclass

import pytest
from sklearn.linear_model import Ridge

import k8slab


@dataclass
class Predictor:
    alpha: float = 0.01

    def fit(self, x, y):
        self.model = Ridge(self.alpha).fit(x, y)
        return self


predictor = Predictor().fit([[0], [1]], [0, 1])


@k8slab.score_plugin
def learned(free_cpu_milli, score):
    score[:] = predictor.model.predict(free_cpu_milli[:, None] / 64_000)


def place(nodes, seed):
    return k8slab.schedule(k8slab.Cluster.synthetic(nodes), k8slab.Workload.synthetic(60), learned)


with tempfile.TemporaryDirectory() as folder:
    k8slab.sweep(place, {"nodes": [20]}, 1, workers=1, out=folder, resume=True)
    predictor.fit([[0], [1]], [0, -1])
    with pytest.warns(k8slab.errors.InputWarning, match="Repeating 1 stored run"):
        swept = k8slab.sweep(place, {"nodes": [20]}, 1, workers=1, out=folder, resume=True).to_frame()["nodes_used"][0]
direct = place(20, 0).metrics["nodes_used"]
print("nodes used: sweep", swept, "direct", direct)
sys.exit(0 if swept == direct else 1)
