"""A controller that reads response times, and the comparison of its readings with the reporter's frame."""

from random import Random

import numpy as np

from k8slab.analysis import ResponseTime
from tests.laws import building, studies

COLUMNS = ["mean_ms", "p95_ms", "p99_ms", "missed_percent", "failed_percent", "unchecked_percent"]


class Reader:
    def __init__(self, workload="web", period="15s"):
        self.workload = workload
        self.period = period
        self.readings = []

    def reconcile(self, cluster, actions):
        if (latest := cluster.response_time(self.workload)) is not None:
            self.readings.append(latest)


class Shuffler:
    """Moves or resizes a random replica of some workloads."""

    period = "50s"

    def __init__(self, workloads, seed):
        self.workloads = workloads
        self.random = Random(seed)

    def reconcile(self, cluster, actions):
        pick = self.random.choice
        pods = [pod for pod in cluster.pods(workload=pick(self.workloads)) if pod.ready and not pod.terminating]
        if not pods:
            return
        pod = pick(pods)
        nodes = [node.name for node in cluster.nodes() if node.name != pod.node]
        if nodes and pick([True, False]):
            actions.move(pod.name, pick(nodes), downtime=pick([None, 0, "4s", "40s"]))
        else:
            actions.resize(pod.name, {"cpu": pick(["250m", "500m"])}, {"cpu": pick([1, 2])})


def assert_readings_equal_frame(run, reader="Reader", frame_name="response_time"):
    readings = run.controllers[reader].readings
    assert readings
    frame = run.frames[frame_name].set_index("end_s").loc[[item.end_s for item in readings]]
    requests = [item.requests_per_s * (item.end_s - item.start_s) for item in readings]
    np.testing.assert_allclose(requests, frame["requests"], rtol=1e-9)
    for name in COLUMNS:
        values = [getattr(item, name) for item in readings]
        np.testing.assert_allclose(values, frame[name], rtol=2e-6, atol=1e-9, err_msg=name)


def random_run(seed):
    """Run a study of the laws with a `Reader` on its first service. Return None if it has no service."""
    study = studies.draw(seed)
    services = building.services(study)
    if not services or not 600 <= study["until"] <= 2400:
        return None
    pick = Random(seed).choice
    for service in services[:2]:
        service.setdefault("load", {"cpu": pick([0.5, 2, 3]), "swing": pick([0, 0.6]), "period": pick(["9m", "1d"])})
    names = [service["name"] for service in services]
    reporter = ResponseTime(names[0], "20ms", "200ms", threads=1, balancer="random", step=pick([15, 15, 7, 60]))
    controllers = [Reader(names[0], pick([15, 20, 130]))]
    if not building.of_kind(study, "vertical") and not {"pods", "job", "queue", "checkpoints"} & study.keys():
        controllers.append(Shuffler(names, seed))
    return building.run_of(study, reporters=[reporter], controllers=controllers)
