"""Reference implementation of Karpenter's scheduling simulation, one pod at a time with plain lists."""

from __future__ import annotations

from dataclasses import dataclass, field

PENDING, LEAVING, MOVING = range(3)


@dataclass(eq=False)
class Claim:
    pool: int
    options: list[int]
    pods: list[int] = field(default_factory=list)


@dataclass(frozen=True)
class Wish:
    """A required or preferred placement constraint.

    `kind` is "near" (pod affinity), "far" (pod anti-affinity), "node" (node affinity to a zone) or "spread" (topology
    spread of the pod's app). `domain` is "host" or "zone". `target` is the app or zone. Required "node" constraints are
    ORed.
    """

    kind: str
    domain: str
    what: int = 0
    weight: int = 0


@dataclass
class Problem:
    """The inputs of `kernels.node_autoscaling.node_claims`, as lists.

    required, preferred : constraints of each pod; empty if no pod has any
    app, current_node : app of each pod, and its node or -1
    zone, option_zone, price : zone of each node; zone and price of each option
    soft_tainted, option_soft_tainted : whether each node or option has a PreferNoSchedule taint
    tolerates_soft_taint : whether each pod tolerates that taint
    """

    duty: list[int]
    pod_class: list[int]
    request: list[list[int]]
    allowed: list[list[bool]]
    free: list[list[int]]
    is_open: list[bool]
    ready: int
    on_option: list[list[bool]]
    room: list[list[int]]
    capacity: list[list[int]]
    pool: list[int]
    remaining: list[list[int]]
    rules: list[list[Wish]] = field(default_factory=list)
    wishes: list[list[Wish]] = field(default_factory=list)
    app: list[int] = field(default_factory=list)
    home: list[int] = field(default_factory=list)
    zone: list[int] = field(default_factory=list)
    option_zone: list[int] = field(default_factory=list)
    price: list[int] = field(default_factory=list)
    disliked: list[bool] = field(default_factory=list)
    option_disliked: list[bool] = field(default_factory=list)
    easy: list[bool] = field(default_factory=list)


def holds(want, has):
    return all(w <= 0 or w <= h for w, h in zip(want, has, strict=True))


def total(problem, pods):
    return [sum(problem.request[problem.pod_class[pod]][r] for pod in pods) for r in range(len(problem.request[0]))]


def can_hold(problem, option, pods):
    """Return whether all pods may use the option and fit on it. Only the last pod's resources are checked."""
    if not all(problem.on_option[problem.pod_class[pod]][option] for pod in pods):
        return False
    last, whole = problem.request[problem.pod_class[pods[-1]]], total(problem, pods)
    return all(w <= 0 or t <= h for w, t, h in zip(last, whole, problem.room[option], strict=True))


def scheduled(problem, queue, closed=(), strict=False, most=10**6, among=()):
    """Return (node of each pod, new claims), or the name of the failure.

    `among` lists other pods that may also be scheduled.
    """
    free = [list(row) for row in problem.free]
    remaining = [list(row) for row in problem.remaining]
    claims, by_pods, where = [], [], {}
    company = Company(problem, queue, closed, {*queue, *among})
    waiting, in_vain = list(queue), 0
    while in_vain < len(waiting):
        pod = waiting[0]
        kind = problem.pod_class[pod]
        want = problem.request[kind]
        nodes = [
            m for m, row in enumerate(free)
            if problem.is_open[m] and m not in closed and problem.allowed[kind][m] and holds(want, row)
            and company.suits(pod, m)
        ]  # fmt: skip
        if nodes:
            if strict and problem.duty[pod] == MOVING and nodes[0] >= problem.ready:
                return "UPCOMING"
            where[pod] = nodes[0]
            free[nodes[0]] = [h - w for h, w in zip(free[nodes[0]], want, strict=True)]
            company.join(pod, nodes[0])
            waiting.pop(0)
            in_vain = 0
            continue
        by_pods.sort(key=lambda claim: len(claim.pods))
        for claim in by_pods:
            options = [g for g in company.liked(pod, claim.options) if can_hold(problem, g, [*claim.pods, pod])]
            if options and company.suits(pod, claim):
                claim.options = options
                claim.pods.append(pod)
                company.join(pod, claim)
                break
        else:
            opened = new_claim(problem, pod, remaining, company)
            if opened is None:
                if not company.give_up(pod):
                    if strict and problem.duty[pod] != PENDING and not problem.rules:
                        return "STUCK"  # without constraints, a retry cannot succeed
                    company.wish_again(pod)
                    waiting.append(waiting.pop(0))
                    in_vain += 1
                continue
            if len(claims) == most:
                return "MANY"
            claims.append(opened)
            by_pods.append(opened)
            company.join(pod, opened)
        waiting.pop(0)
        in_vain = 0
    if strict and any(problem.duty[pod] != PENDING for pod in waiting):
        return "STUCK"
    return where, claims


def new_claim(problem, pod, remaining, company):
    for k, left in enumerate(remaining):
        options = [
            g for g in company.liked(pod, range(len(problem.room)))
            if problem.pool[g] == k and can_hold(problem, g, [pod])
            and all(c <= limit for c, limit in zip(problem.capacity[g], left, strict=True))
        ]  # fmt: skip
        options = company.of_one_domain(pod, options)
        if options:
            for r in range(len(left)):
                left[r] -= max(problem.capacity[g][r] for g in options)
            return Claim(k, options, [pod])
    return None


class Company:
    """Pod locations and remaining constraints. A location is a node index or a claim."""

    def __init__(self, problem, queue, closed, among):
        self.problem, self.zones_matter = problem, False
        self.there = [(pod, node) for pod, node in enumerate(problem.home) if node >= 0 and node not in closed]
        self.places = [node for node in range(len(problem.zone)) if node not in closed]
        self.places += [Claim(-1, [g]) for g in range(len(problem.option_zone))]
        self.wants = {pod: Wants(problem, pod) for pod in queue} if problem.rules else {}
        kept_away = any(rule.kind == "far" for rules in problem.rules for rule in rules)
        if problem.rules and (kept_away or any(Wants(problem, pod).is_picky() for pod in among)):
            self.zones_matter = any(
                (wish.domain == "zone" and wish.kind != "node") or (wish.kind == "spread" and Wants(problem, pod).zones)
                for pod, wishes in [*enumerate(problem.rules), *((pod, problem.wishes[pod]) for pod in among)]
                for wish in wishes
            )

    def join(self, pod, place):
        self.there.append((pod, place))
        if place not in self.places:
            self.places.append(place)

    def give_up(self, pod):
        """Relax the pod's next constraint, and return whether there was one."""
        return pod in self.wants and self.wants[pod].give_up()

    def wish_again(self, pod):
        """Restore all constraints of the pod."""
        if pod in self.wants:
            self.wants[pod] = Wants(self.problem, pod)

    def liked(self, pod, options):
        if pod not in self.wants:
            return options
        wants, problem = self.wants[pod], self.problem
        return [
            g for g in options
            if wants.zone(problem.option_zone[g]) and not (wants.avoids and problem.option_disliked[g])
        ]  # fmt: skip

    def of_one_domain(self, pod, options):
        """Return the options, limited to the zone of the cheapest feasible one if zones matter."""
        if not self.problem.rules:
            return options
        for g in sorted(options, key=lambda g: self.problem.price[g]):
            if self.suits(pod, Claim(-1, [g])):
                zone = self.problem.option_zone
                return [other for other in options if zone[other] == zone[g] or not self.zones_matter]
        return []

    def domain(self, place, kind):
        if kind == "host":
            return id(place) if isinstance(place, Claim) else place
        return self.problem.option_zone[place.options[0]] if isinstance(place, Claim) else self.problem.zone[place]

    def suits(self, pod, place):
        if not self.problem.rules:
            return True
        unwelcome = any(
            rule.kind == "far" and rule.what == self.problem.app[pod]
            and self.domain(other_place, rule.domain) == self.domain(place, rule.domain)
            for other, other_place in self.there for rule in self.problem.rules[other]
        )  # fmt: skip
        wants = self.wants[pod]
        if not isinstance(place, Claim):  # `allowed_options` checks each option of a claim
            unwelcome |= not wants.zone(self.problem.zone[place]) or (wants.avoids and self.problem.disliked[place])
        return not unwelcome and all(self.grants(wish, pod, place) for wish in wants.of_others())

    def grants(self, wish, pod, place):
        here, app = self.domain(place, wish.domain), self.problem.app
        if wish.kind == "spread":
            zones = self.wants[pod].zones
            places = [one for one in (*self.places, place) if not zones or self.domain(one, "zone") in zones]
            counts = dict.fromkeys([self.domain(one, wish.domain) for one in places], 0)
            for other, other_place in self.there:
                if self.domain(other_place, wish.domain) in counts:
                    counts[self.domain(other_place, wish.domain)] += app[other] == app[pod]
            return counts[here] + 1 - min(counts.values()) <= 1
        at = [self.domain(other_place, wish.domain) for other, other_place in self.there if app[other] == wish.what]
        if wish.kind == "far":
            return here not in at
        # The first pod of an app with affinity to itself may be placed anywhere.
        return here in at or (not at and app[pod] == wish.what)


class Wants:
    """The remaining constraints of a pod, which are relaxed one at a time."""

    def __init__(self, problem, pod):
        rules, wishes = problem.rules[pod], problem.wishes[pod]
        self.rules = [rule for rule in rules if rule.kind in ("near", "far")]
        self.zones = [rule.what for rule in rules if rule.kind == "node"]
        self.wishes = {kind: [wish for wish in wishes if wish.kind == kind] for kind in ("near", "far", "node")}
        self.spread = [(True, rule) for rule in rules if rule.kind == "spread"]
        self.spread += [(False, wish) for wish in wishes if wish.kind == "spread"]
        self.gives_way = any(problem.option_disliked)
        # The pod avoids soft taints until it is relaxed, which happens only if an option has such a taint.
        self.avoids = not problem.easy[pod]

    def give_up(self):
        if len(self.zones) > 1:
            self.zones.pop(0)
            return True
        for wishes in self.wishes.values():
            if wishes:
                wishes.remove(max(wishes, key=lambda wish: wish.weight))
                return True
        for place, (required, _) in enumerate(self.spread):
            if not required:
                self.spread[place] = self.spread[-1]
                self.spread.pop()
                return True
        gave, self.avoids = self.avoids, self.avoids and not self.gives_way
        return gave and self.gives_way

    def is_picky(self):
        """Return whether the pod has inter-pod constraints or a constraint that can be relaxed."""
        return bool(self.of_others()) or self.give_up()

    def of_others(self):
        return [*self.rules, *self.wishes["near"], *self.wishes["far"], *(wish for _, wish in self.spread)]

    def zone(self, zone):
        """Return whether the zone matches the first remaining required zone and the most preferred zone."""
        liked = sorted(self.wishes["node"], key=lambda wish: -wish.weight)
        return all(zone == one for one in (*self.zones[:1], *(wish.what for wish in liked[:1])))
