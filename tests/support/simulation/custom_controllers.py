"""Custom controllers and inputs that several test files share."""

from k8slab.simulation import InstanceType, NodeGroup

MACHINE = InstanceType(name="m4", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.5, boot="20s")
POOL = NodeGroup(name="pool", instance_type=MACHINE, min_size=1, initial=2, max_size=4)


class Script:
    """Calls one function of (cluster, actions) per period, and keeps the results."""

    period = "1m"
    node_groups = (POOL,)

    def __init__(self, *steps, watches=()):
        self.steps, self.watches = list(steps), watches
        self.results, self.events = [], []

    def reconcile(self, cluster, actions):
        self.events += cluster.events
        if self.steps and cluster.time_s >= 60 * (len(self.results) + 1):
            self.results.append(self.steps.pop(0)(cluster, actions))


def wait(cluster, actions):
    """A step that does nothing."""
