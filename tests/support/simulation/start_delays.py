"""Small inputs for runs with start delays. An image of `PULLS` takes 10, 20 or 30 s."""

import k8slab
from k8slab import simulation as sim

PULLS = sim.ImagePulls({"small": "1G", "medium": "2G", "large": "3G"}, bytes_per_second="100M")


def nodes(names="a", cpu=4):
    columns = {"node": list(names), "cpu": cpu, "memory": "16Gi", "label:name": list(names)}
    return k8slab.Cluster.from_frame(columns)


def pods(names, *, on=None, **columns):
    """Return a pod for each letter. `on` has the letters of their nodes."""
    table = {"pod": list(names), "cpu": 1, "memory": "1Gi", "submit_s": 0, "duration_s": 10}
    labels = "image", "function", "inputs", "outputs"
    table |= {f"label:{name}" if name in labels else name: values for name, values in columns.items()}
    if on:
        table["spec"] = [f'{{"nodeSelector": {{"name": "{node}"}}}}' for node in on]
    return k8slab.Workload.from_frame(table)


def service(replicas=1, image="small", **settings):
    return sim.Deployment("web", {"cpu": 1}, replicas=replicas, labels={"image": image}, **settings)


def simulation(workload, start_delays=PULLS, cluster=None, **settings):
    return k8slab.Simulation(nodes() if cluster is None else cluster, workload, start_delays=start_delays, **settings)


def simulate(*inputs, until="completion", **settings):
    return simulation(*inputs, **settings).run(until, progress=False)


def ends(run):
    return run.frames.pods["ended_s"].tolist()


def outage(at, duration=10, node="a"):
    return sim.ListedFailures(events=[{"node": node, "at": at, "duration": duration}])
