"""A SimPy model of single requests, which `ResponseTime` is checked against. It shares no code with that reporter."""

import math
from collections import deque
from dataclasses import dataclass, field

import numpy as np
import pandas as pd
import simpy


@dataclass
class Request:
    arrived_s: float
    work_s: float


@dataclass
class Replica:
    """It works on as many requests at once as it has cores, rounded up. The others wait in order."""

    node: "Node"
    limit: float
    ready_s: float
    running: list = field(default_factory=list)
    waiting: deque = field(default_factory=deque)
    speed: float = 0.0


class Node:
    """Shares its cores fairly among its replicas. A replica shares its part among its running requests."""

    def __init__(self, env, cores, responses):
        self.env, self.cores, self.responses = env, cores, responses
        self.replicas = []
        self.updated_s = 0.0
        self.next_end = None

    def submit(self, replica, work_s):
        replica.waiting.append(Request(self.env.now, work_s))
        self.update()

    def update(self):
        elapsed_s = self.env.now - self.updated_s
        self.updated_s = self.env.now
        for replica in self.replicas:
            for request in list(replica.running):
                request.work_s -= elapsed_s * replica.speed
                if request.work_s < 1e-9:
                    replica.running.remove(request)
                    self.responses.append((request.arrived_s, self.env.now - request.arrived_s))
            while replica.waiting and len(replica.running) < math.ceil(replica.limit):
                replica.running.append(replica.waiting.popleft())
        busy = sorted((item for item in self.replicas if item.running), key=_wanted)
        free = self.cores
        for position, replica in enumerate(busy):
            share = min(_wanted(replica), free / (len(busy) - position))
            replica.speed = share / len(replica.running)
            free -= share
        if busy:
            self.next_end = self.env.timeout(min(job.work_s / item.speed for item in busy for job in item.running))
            self.next_end.callbacks.append(self.on_end)

    def on_end(self, event):
        if event is self.next_end:
            self.update()


def _wanted(replica):
    return min(len(replica.running), replica.limit)


def simulate_requests(pods, node_cores, limit, load, until_s, cpu_time_s, seed):
    """Return `arrived_s` and `response_ms` of each request.

    `pods` has the node and the time of readiness of each replica, and `load` maps times to cores from then on.
    """
    env, rng, responses = simpy.Environment(), np.random.default_rng(seed), []
    nodes = {name: Node(env, node_cores, responses) for name, _ in pods}
    replicas = [Replica(nodes[name], limit, ready_s) for name, ready_s in pods]
    for replica in replicas:
        replica.node.replicas.append(replica)

    def arrivals():
        for (start_s, cores), end_s in zip(load.items(), [*list(load)[1:], until_s], strict=True):
            count = rng.poisson(cores / cpu_time_s * (end_s - start_s))
            times_s = np.sort(rng.uniform(start_s, end_s, count)).tolist()
            draws = zip(times_s, rng.random(count).tolist(), rng.exponential(cpu_time_s, count).tolist(), strict=True)
            for time_s, choice, work_s in draws:
                yield env.timeout(max(time_s - env.now, 0))
                ready = [replica for replica in replicas if replica.ready_s <= time_s]
                replica = ready[int(choice * len(ready))]
                replica.node.submit(replica, work_s)

    env.process(arrivals())
    env.run()
    arrived_s, response_s = np.array(responses).T
    return pd.DataFrame({"arrived_s": arrived_s, "response_ms": 1000 * response_s})
