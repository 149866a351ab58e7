"""A stored sweep notices new weights in a model that cannot be pickled, or warns."""

import sys
import tempfile
import warnings

import torch

import k8slab

net = torch.nn.Linear(1, 1)
torch.nn.init.ones_(net.weight)
net = torch.nn.utils.parametrizations.weight_norm(net).requires_grad_(False)


@k8slab.score_plugin
def learned(free_cpu_milli, score):
    score[:] = net(torch.tensor(free_cpu_milli[:, None] / 64_000, dtype=torch.float32))[:, 0].numpy()


def place(nodes, seed):
    return k8slab.schedule(k8slab.Cluster.synthetic(nodes), k8slab.Workload.synthetic(60), learned)


with tempfile.TemporaryDirectory() as folder:
    k8slab.sweep(place, {"nodes": [20]}, 1, workers=1, out=folder, resume=True)
    net.parametrizations.weight.original0.mul_(-1)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", k8slab.errors.InputWarning)
        swept = k8slab.sweep(place, {"nodes": [20]}, 1, workers=1, out=folder, resume=True).to_frame()["nodes_used"][0]
direct = place(20, 0).metrics["nodes_used"]
print("nodes used: sweep", swept, "direct", direct, "; warnings:", [str(item.message) for item in caught])
sys.exit(0 if swept == direct or caught else 1)
