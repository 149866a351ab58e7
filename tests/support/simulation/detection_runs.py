"""A small failure-detection run."""

import numpy as np

from k8slab.datasets.cluster import Cluster
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.health.detectors import FixedTimeout, LeaseMonitor
from k8slab.domain.instants import SECOND_NS
from k8slab.experiments.runtime.simulation import Simulation
from k8slab.simulation.health.node_failures import ListedFailures
from k8slab.simulation.health.specs import Health
from k8slab.simulation.workloads.specs import Deployment


def small_run(**more):
    zone = Codes.of(f"zone-{row % 3}" for row in range(6))
    room = np.tile(np.array([[8000], [2**35], [50]], dtype=np.int64), 6)
    cluster = Cluster.of(Names(prefix="node-", count=6), room, labels={ZONE: zone})
    web = Deployment("web", {"cpu": "1", "memory": "1Gi"}, replicas=12, startup="20s")
    faults = [
        ListedFailures(
            events=[
                {"node": "node-2", "at": "10m", "duration": "20m"},
                {"node": "node-3", "at": "40m", "duration": "10s"},
                {"node": "node-4", "at": "50m", "duration": "8m", "effect": "silent"},
            ]
        )
    ]
    health = Health(compare={"quick": FixedTimeout(15 * SECOND_NS), "slow": LeaseMonitor(600 * SECOND_NS)})
    arguments = {"faults": faults, "health": health, "policy": "least-allocated", **more}
    return Simulation(cluster, web, **arguments).run("2h", progress=False)
