"""Small clusters and graphs for the tests of requests."""

import k8slab
from k8slab import simulation as sim

WEB_CALLS_DB = {"source": ["web"], "destination": ["db"]}


def nodes(names="ab", cpu=4, **columns):
    """Return nodes that are each named by one letter."""
    return k8slab.Cluster.from_frame({"node": [*names], "cpu": cpu, "memory": "16Gi", **columns})


def service(name, **settings):
    return sim.Deployment(name, settings.pop("requests", {"cpu": 1}), **settings)


def graph(calls=None, **settings):
    """Return a graph with 100 requests per second, and with calls of exactly 2 ms."""
    defaults = {"cpu_time": "2ms" if calls is not None else {"web": "2ms"}, "rate": 100, "goal": "100ms", "sigma": 0}
    return sim.CallGraph(calls, **defaults | settings)


def simulate(call_graph, parts=None, cluster=None, until="2m", **settings):
    parts = [service("web"), service("db")] if parts is None else parts
    simulation = k8slab.Simulation(nodes() if cluster is None else cluster, parts, call_graph=call_graph, **settings)
    return simulation.run(until, progress=False)


def metric(run, name):
    return run.metrics[f"end_to_end_{name}"][0]


def failed_count(run):
    steps = run.frames.end_to_end
    return round((steps["failed_percent"] * steps["finished"]).sum() / 100)


class At:
    """Calls `act(cluster, actions)` once, at a whole second."""

    period = "1s"

    def __init__(self, time_s, act):
        self.time_s, self.act = time_s, act

    def reconcile(self, cluster, actions):
        if cluster.time_s == self.time_s:
            self.act(cluster, actions)
