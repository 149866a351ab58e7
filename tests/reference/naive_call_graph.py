"""A slow simulation of a call graph. Each event searches all calls, and computes all speeds again.

A call has its remaining work, and a quota is refilled by a tick in each period. Only the keys of the draws are shared
with the kernel.
"""

import math
from dataclasses import dataclass, field

from k8slab.kernels.call_graph import choices as keys

PERIOD_S = 0.1
MASK = 2**64 - 1


def mixed(seed, key):
    state = ((seed ^ key) + 0x9E3779B97F4A7C15) & MASK
    state = ((state ^ (state >> 30)) * 0xBF58476D1CE4E5B9) & MASK
    state = ((state ^ (state >> 27)) * 0x94D049BB133111EB) & MASK
    return state ^ (state >> 31)


def draw(seed, key):
    return ((mixed(seed, key) >> 11) + 0.5) / 2**53


@dataclass(eq=False)
class Replica:
    service: int
    period_end_s: float
    node: int = 0
    zone: int = 0
    weight: float = 1
    limit: float = math.inf
    quota: float = math.inf
    is_working: bool = False
    is_paused: bool = False
    is_endpoint: bool = False
    running: list = field(default_factory=list)
    queued: list = field(default_factory=list)
    held: list = field(default_factory=list)
    used_s: float = 0


@dataclass(eq=False)
class Call:
    route: object
    parent: object
    seed: int
    attempt: int
    sent_s: float
    first_sent_s: float
    replica: Replica = None
    one_way_s: float = 0
    work_s: float = 0
    has_failed: bool = False
    groups: list = None
    pending: int = 0


class NaiveGraph:
    """`finished` has the time and the failure of each call by service, and then of each request by kind."""

    def __init__(self, topology, rates, seeds, round_trips_s):
        self.topology, self.rates, self.round_trips_s = topology, rates, round_trips_s
        self.seeds = [int(seed) for seed in seeds]
        self.now_s = 0.0
        self.replicas, self.cores, self.turns = {}, {}, {}
        self.awaited, self.messages = [], []
        self.finished = [[] for _ in (*topology.services, *topology.kinds)]
        self.arrived = [0 for _ in topology.kinds]
        self.arrivals_s = [self.next_arrival_s(kind) for kind in range(len(topology.kinds))]

    def set_pod(self, pod, service, *, is_restarted, limit, **state):
        if pod not in self.replicas:
            if not (state["is_working"] or state["is_endpoint"]):
                return
            phase_s = PERIOD_S * draw(mixed(self.seeds[-1], keys.QUOTA_PHASE), len(self.replicas))
            periods = math.floor((self.now_s - phase_s) / PERIOD_S) + 1
            self.replicas[pod] = Replica(service, phase_s + periods * PERIOD_S)
        replica = self.replicas[pod]
        vars(replica).update(state)
        if is_restarted or not replica.is_working:
            replica.running, replica.queued, replica.held = [], [], []
        if replica.is_working and limit != replica.limit:
            replica.limit, replica.quota = limit, limit * PERIOD_S

    def speeds(self):
        speeds = {}
        for node, cores in self.cores.items():
            wanted = {
                replica: len(replica.running)
                for replica in self.replicas.values()
                if replica.node == node and replica.running and replica.quota > 0 and not replica.is_paused
            }
            for replica in sorted(wanted, key=lambda replica: wanted[replica] / replica.weight):
                weights = sum(other.weight for other in wanted if other not in speeds)
                speeds[replica] = min(wanted[replica], cores * replica.weight / weights)
                cores -= speeds[replica]
        return speeds

    def advance(self, until_s):
        while self.now_s < until_s:
            speeds = self.speeds()
            # Of equal times, the first in this list wins.
            events = [(until_s, None, None)]
            events += [(message[0], self.deliver, message) for message in self.messages]
            events += [(at_s, self.arrive, kind) for kind, at_s in enumerate(self.arrivals_s)]
            by_service = sorted(self.awaited, key=lambda call: call.route.destination)
            events += [(call.sent_s + self.service(call).timeout_s, self.time_out, call) for call in by_service]
            events += [(replica.period_end_s, self.refill, replica) for replica in self.replicas.values()]
            for replica, speed in speeds.items():
                left_s = min(call.work_s for call in replica.running) * len(replica.running)
                events.append((self.now_s + left_s / speed, self.complete, replica))
                events.append((self.now_s + replica.quota / speed, self.throttle, replica))
            at_s, handle, subject = min(events, key=lambda event: event[0])
            for replica, speed in speeds.items():
                used_s = speed * (at_s - self.now_s)
                replica.used_s += used_s
                replica.quota -= used_s
                for call in replica.running:
                    call.work_s -= used_s / len(replica.running)
            self.now_s = at_s
            if handle:
                handle(subject)

    def service(self, call):
        return self.topology.services[call.route.destination]

    def refill(self, replica):
        replica.period_end_s += PERIOD_S
        replica.quota = replica.limit * PERIOD_S

    def throttle(self, replica):
        replica.quota = 0

    def next_arrival_s(self, kind):
        area = -math.log(draw(mixed(self.seeds[kind], keys.GAP), self.arrived[kind]))
        starts_s, rates = self.rates[kind]
        for start_s, end_s, rate in zip(starts_s, [*starts_s[1:], math.inf], rates, strict=True):
            start_s = max(start_s, self.now_s)
            if rate and start_s < end_s:
                if start_s + area / rate < end_s:
                    return start_s + area / rate
                area -= rate * (end_s - start_s)
        return math.inf

    def arrive(self, kind):
        seed = mixed(mixed(self.seeds[kind], keys.REQUEST), self.arrived[kind])
        self.send(Call(self.topology.routes[self.topology.kinds[kind].route], None, seed, 0, self.now_s, self.now_s))
        self.arrived[kind] += 1
        self.arrivals_s[kind] = self.next_arrival_s(kind)

    def choose(self, call):
        service, balancer = call.route.destination, self.service(call).balancer
        ready = [replica for replica in self.replicas.values() if replica.service == service and replica.is_endpoint]
        ready.sort(key=lambda replica: replica.zone)
        if not ready:
            return None
        if balancer == "round-robin":
            self.turns[service] = (self.turns.get(service, 0) + 1) % len(ready)
            return ready[self.turns[service]]
        if balancer == "same-zone" and call.parent:
            ready = [replica for replica in ready if replica.zone == call.parent.replica.zone] or ready
        position = int(draw(call.seed, keys.ENDPOINT) * len(ready))
        others = ready[position + 1 :] + ready[:position]
        if balancer != "least-request" or not others:
            return ready[position]
        pair = ready[position], others[int(draw(call.seed, keys.OTHER_ENDPOINT) * len(others))]
        return min(pair, key=lambda replica: sum(other.replica is replica for other in self.awaited))

    def send(self, call):
        call.replica = self.choose(call)
        call.has_failed = call.replica is None
        if call.replica and call.parent:
            call.one_way_s = self.round_trips_s[call.parent.replica.zone, call.replica.zone] / 2
        self.awaited.append(call)
        self.messages.append((self.now_s + call.one_way_s, call, call.has_failed))

    def reply(self, call):
        self.messages.append((self.now_s + call.one_way_s, call, True))

    def deliver(self, message):
        self.messages.remove(message)
        _, call, is_reply = message
        if is_reply:
            if call in self.awaited:
                self.finish(call, call.has_failed)
        elif call.replica.is_working and len(call.replica.held) >= self.service(call).max_in_flight:
            call.has_failed = True
            self.reply(call)
        elif call.replica.is_working:
            call.replica.held.append(call)
            call.replica.queued.append(call)
            self.give_threads(call.replica)

    def give_threads(self, replica):
        service = self.topology.services[replica.service]
        while replica.queued and len(replica.running) < (service.threads or math.inf):
            call = replica.queued.pop(0)
            factor = -math.log(draw(call.seed, keys.CPU_TIME))
            if service.sigma is not None:
                normal = math.sqrt(2 * factor) * math.cos(2 * math.pi * draw(call.seed, keys.CPU_TIME_ANGLE))
                factor = math.exp(service.sigma * normal - service.sigma**2 / 2)
            call.work_s = call.route.cpu_s * factor
            replica.running.append(call)

    def complete(self, replica):
        call = min(replica.running, key=lambda call: call.work_s)
        replica.running.remove(call)
        self.give_threads(replica)
        call.groups = self.groups_of(call)
        self.proceed(call)

    def groups_of(self, call):
        """Return the route and the seed of each call that a call makes, in groups that start together."""
        groups, is_open = [], False
        for index in call.route.next_routes:
            route = self.topology.routes[index]
            count = int(route.per_request) + (draw(mixed(call.seed, keys.COUNT), index) < route.per_request % 1)
            calls = [(route, mixed(mixed(call.seed, keys.FIRST_ROUTE + index), n)) for n in reversed(range(count))]
            if not route.is_parallel:
                groups += [[one] for one in calls]
            elif is_open:
                groups[-1] += calls
            else:
                groups.append(calls)
            is_open = route.is_parallel
        return [group for group in groups if group]

    def proceed(self, call):
        if call.has_failed or not call.groups:
            call.replica.held.remove(call)
            self.reply(call)
            return
        for route, seed in call.groups.pop(0):
            call.pending += 1
            self.send(Call(route, call, seed, 0, self.now_s, self.now_s))

    def time_out(self, call):
        self.finish(call, True)

    def finish(self, call, has_failed):
        self.awaited.remove(call)
        service, parent = self.service(call), call.parent
        least_s = service.timeout_s if has_failed else 0
        self.finished[call.route.destination].append((max(self.now_s - call.sent_s, least_s), has_failed))
        if parent and parent not in parent.replica.held:
            return
        if has_failed and call.attempt < service.retries:
            seed = mixed(call.seed, keys.RETRY)
            self.send(Call(call.route, parent, seed, call.attempt + 1, self.now_s, call.first_sent_s))
        elif parent is None:
            row = len(self.topology.services) + call.route.kind
            self.finished[row].append((max(self.now_s - call.first_sent_s, least_s), has_failed))
        else:
            parent.has_failed |= has_failed
            parent.pending -= 1
            if not parent.pending:
                self.proceed(parent)
