"""Reference implementation of Karpenter's scheduling simulation, one pod at a time with plain lists."""

from dataclasses import dataclass, field
from typing import NamedTuple

PENDING, LEAVING, MOVING = range(3)


@dataclass(eq=False)
class Claim:
    pool: int
    options: list[int]
    pods: list[int] = field(default_factory=list)


@dataclass(frozen=True)
class PlacementConstraint:
    """A required or preferred placement constraint.

    `kind` is "near" (pod affinity), "far" (pod anti-affinity), "node" (node affinity to a zone) or "spread" (topology
    spread of the pod's app). `domain` is "host" or "zone". `target` is the app or zone. Required "node" constraints are
    ORed.
    """

    kind: str
    domain: str
    target: int = 0
    weight: int = 0


@dataclass
class Problem:
    """The inputs of `kernels.node_autoscaling.node_claims`, as lists.

    required, preferred : constraints of each pod; empty if no pod has any
    app, current_node : app of each pod, and its node or -1
    zone, option_zone, price : zone of each node; zone and price of each option
    soft_tainted, option_soft_tainted : whether each node or option has a PreferNoSchedule taint
    tolerates_soft_taint : whether each pod tolerates that taint
    family, min_families : each option's value of a label, or -1; how many values a claim of each pool must keep
    """

    pod_role: list[int]
    pod_class: list[int]
    request: list[list[int]]
    allowed: list[list[bool]]
    free: list[list[int]]
    is_open: list[bool]
    ready: int
    on_option: list[list[bool]]
    allocatable: list[list[int]]
    capacity: list[list[int]]
    pool: list[int]
    remaining: list[list[int]]
    required: list[list[PlacementConstraint]] = field(default_factory=list)
    preferred: list[list[PlacementConstraint]] = field(default_factory=list)
    app: list[int] = field(default_factory=list)
    current_node: list[int] = field(default_factory=list)
    zone: list[int] = field(default_factory=list)
    option_zone: list[int] = field(default_factory=list)
    price: list[int] = field(default_factory=list)
    soft_tainted: list[bool] = field(default_factory=list)
    option_soft_tainted: list[bool] = field(default_factory=list)
    tolerates_soft_taint: list[bool] = field(default_factory=list)
    family: list[int] = field(default_factory=list)
    min_families: list[int] = field(default_factory=list)


def fits(request, available):
    return all(w <= 0 or w <= h for w, h in zip(request, available, strict=True))


def total(problem, pods):
    return [sum(problem.request[problem.pod_class[pod]][r] for pod in pods) for r in range(len(problem.request[0]))]


def can_hold(problem, option, pods):
    """Return whether all pods may use the option and fit on it. Only the last pod's resources are checked."""
    if not all(problem.on_option[problem.pod_class[pod]][option] for pod in pods):
        return False
    last, requested = problem.request[problem.pod_class[pods[-1]]], total(problem, pods)
    return all(w <= 0 or t <= h for w, t, h in zip(last, requested, problem.allocatable[option], strict=True))


def are_enough(problem, options):
    if not (options and problem.family):
        return bool(options)
    return len({problem.family[g] for g in options} - {-1}) >= problem.min_families[problem.pool[options[0]]]


def simulate_scheduling(problem, queue, closed=(), strict=False, max_claims=10**6):
    """Return (node of each pod, new claims), or the name of the failure."""
    free = [list(row) for row in problem.free]
    remaining = [list(row) for row in problem.remaining]
    claims, by_pods, assignments = [], [], {}
    topology = Topology(problem, queue, closed)
    pending, failures = list(queue), 0
    while failures < len(pending):
        pod = pending[0]
        kind = problem.pod_class[pod]
        request = problem.request[kind]
        nodes = [
            m
            for m, row in enumerate(free)
            if problem.is_open[m]
            and m not in closed
            and problem.allowed[kind][m]
            and fits(request, row)
            and topology.allows_node(pod, m)
        ]
        if nodes:
            if strict and problem.pod_role[pod] == MOVING and nodes[0] >= problem.ready:
                return "UPCOMING"
            assignments[pod] = nodes[0]
            free[nodes[0]] = [h - w for h, w in zip(free[nodes[0]], request, strict=True)]
            topology.join(pod, nodes[0])
            pending.pop(0)
            failures = 0
            continue
        by_pods.sort(key=lambda claim: len(claim.pods))
        for claim in by_pods:
            options = [g for g in claim.options if can_hold(problem, g, [*claim.pods, pod])]
            options = topology.narrow(pod, claim, options)
            if are_enough(problem, options):
                claim.options = options
                claim.pods.append(pod)
                topology.join(pod, claim)
                break
        else:
            opened = new_claim(problem, pod, remaining, topology)
            if opened is None:
                if not topology.relax(pod):
                    if strict and problem.pod_role[pod] != PENDING and not problem.required:
                        return "STUCK"  # without constraints, a retry cannot succeed
                    topology.restore(pod)
                    pending.append(pending.pop(0))
                    failures += 1
                continue
            if len(claims) == max_claims:
                return "MANY"
            claims.append(opened)
            by_pods.append(opened)
            topology.join(pod, opened)
        pending.pop(0)
        failures = 0
    if strict and any(problem.pod_role[pod] != PENDING for pod in pending):
        return "STUCK"
    return assignments, claims


def new_claim(problem, pod, remaining, topology):
    for k, left in enumerate(remaining):
        options = [
            g
            for g in range(len(problem.allocatable))
            if problem.pool[g] == k
            and can_hold(problem, g, [pod])
            and all(c <= limit for c, limit in zip(problem.capacity[g], left, strict=True))
        ]
        options = topology.narrow(pod, Claim(k, []), options)
        if are_enough(problem, options):
            for r in range(len(left)):
                left[r] -= max(problem.capacity[g][r] for g in options)
            return Claim(k, options, [pod])
    return None


class Place(NamedTuple):
    """A node index or a claim, and the zones that it can be in."""

    host: object
    zones: frozenset

    def domains(self, kind):
        return {self.host} if kind == "host" else self.zones


class Topology:
    """The place of each pod at the time when it was added, and the remaining constraints."""

    def __init__(self, problem, queue, closed):
        self.problem = problem
        self.placed = []
        for pod, node in enumerate(problem.current_node):
            if node >= 0 and node not in closed:
                self.join(pod, node)
        self.places = [self.place_of(node) for node in range(len(problem.zone)) if node not in closed]
        self.places += [self.place_of(Claim(-1, [g])) for g in range(len(problem.option_zone))]
        self.constraints = {pod: RemainingConstraints(problem, pod) for pod in queue} if problem.required else {}

    def place_of(self, host):
        if isinstance(host, Claim):
            return Place(host, frozenset(self.problem.option_zone[g] for g in host.options))
        return Place(host, frozenset([self.problem.zone[host]]))

    def join(self, pod, host):
        if self.problem.required:
            self.placed.append((pod, self.place_of(host)))

    def relax(self, pod):
        """Relax the pod's next constraint, and return whether there was one."""
        return pod in self.constraints and self.constraints[pod].relax()

    def restore(self, pod):
        """Restore all constraints of the pod."""
        if pod in self.constraints:
            self.constraints[pod] = RemainingConstraints(self.problem, pod)

    def allows_node(self, pod, node):
        problem = self.problem
        return not problem.required or self.is_feasible(pod, self.place_of(node), problem.soft_tainted[node])

    def narrow(self, pod, claim, options):
        """Return the options that a claim keeps. Spread, and the first pod of a self-affine app, choose one zone."""
        problem, zone = self.problem, self.problem.option_zone
        if not problem.required:
            return options
        options = [
            g
            for g in options
            if self.is_feasible(pod, Place(claim, frozenset([zone[g]])), problem.option_soft_tainted[g])
        ]
        zonal = [rule for rule in self.constraints[pod].inter_pod_constraints() if rule.domain == "zone"]
        if options and any(rule.kind == "spread" for rule in zonal):
            chosen = min(options, key=lambda g: self.certain_domains(problem.app[pod], "zone").count(zone[g]))
        elif options and any(rule.kind == "near" and not self.certain_domains(rule.target, "zone") for rule in zonal):
            chosen = options[0]
        else:
            return options
        return [g for g in options if zone[g] == zone[chosen]]

    def certain_domains(self, app, kind):
        """Return the domain of each pod of an app that had only one when it was placed."""
        domains = [place.domains(kind) for pod, place in self.placed if self.problem.app[pod] == app]
        return [domain for possible in domains if len(possible) == 1 for domain in possible]

    def is_feasible(self, pod, place, is_soft_tainted):
        rejected = any(
            rule.kind == "far"
            and rule.target == self.problem.app[pod]
            and other_place.domains(rule.domain) & place.domains(rule.domain)
            for other, other_place in self.placed
            for rule in self.problem.required[other]
        )
        remaining = self.constraints[pod]
        rejected |= not remaining.allows_zone(*place.zones) or (remaining.avoids_soft_taints and is_soft_tainted)
        return not rejected and all(
            self.satisfies(constraint, pod, place) for constraint in remaining.inter_pod_constraints()
        )

    def satisfies(self, constraint, pod, place):
        kind, app = constraint.domain, self.problem.app
        (domain,) = place.domains(kind)
        if constraint.kind == "spread":
            zones = self.constraints[pod].zones
            eligible = [item for item in (*self.places, place) if not zones or item.zones <= set(zones)]
            occupied = self.certain_domains(app[pod], kind)
            fewest = min(occupied.count(*item.domains(kind)) for item in eligible)
            return occupied.count(domain) + 1 - fewest <= 1
        if constraint.kind == "far":
            return all(domain not in at.domains(kind) for other, at in self.placed if app[other] == constraint.target)
        occupied = self.certain_domains(constraint.target, kind)
        # The first pod of an app with affinity to itself may be placed anywhere.
        return domain in occupied or (not occupied and app[pod] == constraint.target)


class RemainingConstraints:
    """The remaining constraints of a pod, which are relaxed one at a time."""

    def __init__(self, problem, pod):
        rules, constraints = problem.required[pod], problem.preferred[pod]
        self.required = [rule for rule in rules if rule.kind in ("near", "far")]
        self.zones = [rule.target for rule in rules if rule.kind == "node"]
        self.preferred = {
            kind: [constraint for constraint in constraints if constraint.kind == kind]
            for kind in ("near", "far", "node")
        }
        self.spread = [(True, rule) for rule in rules if rule.kind == "spread"]
        self.spread += [(False, constraint) for constraint in constraints if constraint.kind == "spread"]
        self.can_tolerate_soft_taints = any(problem.option_soft_tainted)
        # The pod avoids soft taints until it is relaxed, which happens only if an option has such a taint.
        self.avoids_soft_taints = not problem.tolerates_soft_taint[pod]

    def relax(self):
        if len(self.zones) > 1:
            self.zones.pop(0)
            return True
        for constraints in self.preferred.values():
            if constraints:
                constraints.remove(max(constraints, key=lambda constraint: constraint.weight))
                return True
        for place, (required, _) in enumerate(self.spread):
            if not required:
                self.spread[place] = self.spread[-1]
                self.spread.pop()
                return True
        avoided, self.avoids_soft_taints = (
            self.avoids_soft_taints,
            self.avoids_soft_taints and not self.can_tolerate_soft_taints,
        )
        return avoided and self.can_tolerate_soft_taints

    def inter_pod_constraints(self):
        return [
            *self.required,
            *self.preferred["near"],
            *self.preferred["far"],
            *(constraint for _, constraint in self.spread),
        ]

    def allows_zone(self, zone):
        """Return whether the zone matches the first remaining required zone and the most preferred zone."""
        preferred = sorted(self.preferred["node"], key=lambda constraint: -constraint.weight)
        return all(zone == item for item in (*self.zones[:1], *(constraint.target for constraint in preferred[:1])))
