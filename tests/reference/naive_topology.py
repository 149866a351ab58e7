"""Topology-aware placement on a tree of objects, one domain at a time, with the steps in Kueue's order."""

from dataclasses import dataclass, field


@dataclass(eq=False)
class Domain:
    path: tuple
    children: list = field(default_factory=list)
    pods: int = 0
    slices: int = 0
    # The pods that fit beside the leader, or -1.
    beside: int = -1
    # What it is to take.
    taken: int = 0
    has_leader: bool = False


def place(levels, leaves, request, count, has_leader):
    """Return the pods by path and the leader's path, or None. `leaves` maps paths to (pods, pods beside the leader)."""
    layers = {levels.index(level): size for level, size in request.slices}
    slice_level = min(layers, default=len(levels) - 1)
    sizes = [next((layers[at] for at in sorted(layers) if at >= level), 1) for level in range(len(levels))]
    domains = count_domains(leaves, sizes, slice_level)
    best_fit = bool(request.level)
    level = levels.index(request.level) if best_fit else 0 if layers else len(levels) - 1
    need = count // sizes[0]

    def room(domain):
        return domain.beside if has_leader else domain.slices

    def ordered(some, size=lambda domain: domain.slices, pods=lambda domain: domain.pods):
        return sorted(some, key=lambda domain: (-size(domain) if best_fit else size(domain), pods(domain), domain.path))

    while True:
        candidates = ordered(domains[level], room, room) if has_leader else ordered(domains[level])
        if holding := [domain for domain in candidates if room(domain) >= need]:
            candidates = [min(holding, key=room)]
            break
        if request.required:
            return None
        if level == 0 or not request.preferred:
            break
        level -= 1
    chosen = fill(candidates, need, sizes[level], has_leader, best_fit, ordered)
    if chosen is None:
        return None
    while level < len(levels) - 1:
        level += 1
        if level <= slice_level:
            children = ordered(child for domain in chosen for child in domain.children)
            chosen = fill(children, need, sizes[level], has_leader, best_fit, ordered)
        else:
            size = sizes[level]
            for child in domains[level]:
                child.slices = child.pods // size
            by_pods = {domain: ordered(domain.children, lambda _: 0) for domain in chosen}
            chosen = [one for up in chosen for one in fill(by_pods[up], up.taken // size, size, False, best_fit, None)]
    leader = next((domain.path for domain in chosen if domain.has_leader), None)
    return {domain.path: domain.taken for domain in chosen if domain.taken}, leader


def count_domains(leaves, sizes, slice_level):
    by_level = [[Domain(path, pods=pods, beside=beside) for path, (pods, beside) in sorted(leaves.items())]]
    for level in reversed(range(len(sizes))):
        for domain in by_level[0]:
            if domain.children:
                unit = sizes[level + 1] if level >= slice_level else 1
                domain.pods = sum(child.pods // unit * unit for child in domain.children)
                domain.slices = sum(child.slices for child in domain.children)
                losses = [child.pods - child.beside for child in domain.children if child.beside >= 0]
                domain.beside = domain.pods - min(losses) if losses else -1
            if level == slice_level:
                domain.slices = domain.pods // sizes[level]
        if level:
            parents = {}
            for domain in by_level[0]:
                parents.setdefault(domain.path[:-1], Domain(domain.path[:-1])).children.append(domain)
            by_level.insert(0, list(parents.values()))
    return by_level


def fill(domains, need, size, has_leader, best_fit, ordered):
    chosen = []
    if has_leader:
        total = sum(domain.slices for domain in domains)
        first = next((one for one in domains if one.beside >= 0 and total - one.slices + one.beside >= need), None)
        if first is None:
            return None
        if best_fit and first.beside >= need:
            first = min((domain for domain in domains if domain.beside >= need), key=lambda domain: domain.beside)
        first.has_leader = True
        first.taken = min(first.beside, need)
        need -= first.taken
        chosen.append(first)
        domains = ordered(domain for domain in domains if domain is not first)
    for position, domain in enumerate(domains):
        if not need:
            break
        taker = domain
        if best_fit and domain.slices >= need:
            taker = min((one for one in domains[position:] if one.slices >= need), key=lambda one: one.slices)
        taker.taken = min(taker.slices, need) * size
        need -= taker.taken // size
        chosen.append(taker)
    return None if need else chosen
