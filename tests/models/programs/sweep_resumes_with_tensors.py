"""A stored sweep that reads a PyTorch model resumes in a new process."""

import subprocess
import sys
import tempfile

if len(sys.argv) == 1:
    with tempfile.TemporaryDirectory() as folder:
        first, second = (
            subprocess.run([sys.executable, __file__, folder], capture_output=True, text=True, check=True)
            for _ in range(2)
        )
    print("runs made:", first.stdout.count("RUN"), "then", second.stdout.count("RUN"), "\n", second.stderr)
    sys.exit(0 if second.stdout.count("RUN") == 2 else 1)  # The check repeats one run for each value.

import torch

import k8slab

torch.manual_seed(0)
net = torch.nn.Linear(1, 1).requires_grad_(False)


@k8slab.score_plugin
def learned(free_cpu_milli, score):
    score[:] = net(torch.tensor(free_cpu_milli[:, None] / 64_000, dtype=torch.float32))[:, 0].numpy()


def place(nodes, seed):
    print("RUN")
    return k8slab.schedule(k8slab.Cluster.synthetic(nodes), k8slab.Workload.synthetic(20), learned)


k8slab.sweep(place, {"nodes": [4, 8]}, 2, workers=1, out=sys.argv[1], resume=True)
