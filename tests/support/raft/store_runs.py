"""Small simulations with a replicated store."""

import k8slab
from k8slab.simulation import Deployment, PodStream, Store
from k8slab.simulation.workloads.arrivals import Poisson


def simulation(store, **more):
    cluster = k8slab.Cluster.synthetic(nodes=4)
    web = Deployment("web", replicas=6, requests={"cpu": "500m", "memory": "1Gi"})
    stream = PodStream("batch", k8slab.Workload.synthetic(pods=20, classes=3), Poisson(every="20s"), "2m")
    return k8slab.Simulation(cluster, [web, stream], store=store, seed=3, **more)


def stored_run():
    return (
        simulation(Store(losses=[{"at": "2m", "duration": "1m", "members": 2}])).replaced(start_ready=False).run("10m")
    )
