"""An M/M/4 queue: one node of four cores, and a stream of pods that run for 100 s on average."""

import k8slab
from k8slab import simulation as sim

SERVERS = 4
NODE = k8slab.Cluster.from_frame({"node": ["n"], "cpu": SERVERS, "memory": "64Gi"})
SHAPE = k8slab.Workload.from_frame({"pod": ["task"], "cpu": 1, "memory": "1Gi"})


def queue(load, **settings):
    stream = sim.PodStream("task", SHAPE, sim.Poisson(100 / (SERVERS * load)), sim.Exponential(100))
    return k8slab.Simulation(NODE, stream, policy="first-fit", **settings)
