"""Node sampling (§2): visit zones round-robin, from where the last search ended, until enough nodes are feasible."""

from dataclasses import dataclass

from tests.reference.kube.objects import Node

REGIONS = ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region")
ZONES = ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone")


@dataclass
class Search:
    """Search state. `nodes` is the cluster size, and `start` is the index at which the next search begins."""

    nodes: int
    percentage: int
    min_nodes: int
    start: int = 0

    def __call__(self, nodes: list[Node], feasible: set[str]) -> list[Node]:
        order, target = interleave_zones(nodes), self.num_nodes_to_find(len(nodes))
        visited: list[Node] = []
        for offset in range(len(order)):
            node = order[(self.start + offset) % len(order)]
            if node.name in feasible and sum(other.name in feasible for other in visited) == target:
                break  # the next search starts at this surplus feasible node
            visited.append(node)
        self.start = (self.start + len(visited)) % self.nodes
        return visited

    def num_nodes_to_find(self, nodes: int) -> int:
        if nodes < self.min_nodes:
            return nodes
        percent = self.percentage
        if percent == 0:
            percent = 50 - nodes // 125
            if percent < 5:
                percent = 5
        target = nodes * percent // 100
        return self.min_nodes if target < self.min_nodes else target


def interleave_zones(nodes: list[Node]) -> list[Node]:
    by_zone: dict[tuple[str, str], list[Node]] = {}
    for node in nodes:
        by_zone.setdefault((value(node, REGIONS), value(node, ZONES)), []).append(node)
    order = []
    while any(by_zone.values()):
        for zone in by_zone.values():
            if zone:
                order.append(zone.pop(0))
    return order


def value(node: Node, keys: tuple[str, str]) -> str:
    for key in keys:
        if key in node.labels:
            return node.labels[key]
    return ""
