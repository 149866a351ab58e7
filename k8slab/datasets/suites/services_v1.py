"""The suite services-v1: replicas with placement constraints. It is released, so a change needs a new version."""

from collections.abc import Sequence
from dataclasses import replace
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from k8slab.datasets.cluster import Cluster
from k8slab.datasets.suites.draws import Draws
from k8slab.datasets.suites.families import GENERATED
from k8slab.datasets.suites.suite import Generator, Suite, generated_inputs
from k8slab.datasets.workload import Workload
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE

Object = dict[str, Any]

_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_GIB_PER_CORE: Final = 4
_SSD_SHARE: Final = 0.3


class Rule(Enum):
    """The hard constraint of a service's replicas."""

    NONE = auto()
    ONE_PER_NODE = auto()
    ZONE_SPREAD = auto()
    NODE_SPREAD = auto()
    ONE_ZONE = auto()
    SSD = auto()
    HOST_PORT = auto()
    TOLERATES_DEDICATED = auto()


class Services(NamedTuple):
    """Services of one kind. Each draws its number of replicas, its cores and its GiB per core."""

    weight: float
    rule: Rule
    replicas: Sequence[int] = (3, 6, 12)
    cores: Sequence[float] = (1, 2, 4)
    gib_per_core: Sequence[int] = (2, 4, 4)


class Family(NamedTuple):
    """Nodes in three zones, and services whose CPU requests reach `load`.

    services  : the kinds of services
    nodes     : the number of nodes
    cores     : the sizes of nodes, from which each node draws one
    zones     : the relative number of nodes in each zone
    dedicated : the share of nodes with a taint
    load      : the CPU requests as a share of the capacity
    rollout   : whether the replicas of a service arrive together
    """

    services: Sequence[Services]
    nodes: int = 36
    cores: Sequence[int] = (16,)
    zones: Sequence[int] = (1, 1, 1)
    dedicated: float = 0.0
    load: float = 0.98
    rollout: bool = False

    def __call__(self, draws: Draws) -> tuple[Cluster, Workload]:
        cores = draws.choice(self.cores, self.nodes).tolist()
        nodes = self._nodes(cores, draws)
        pods = self._pods(self.load * sum(cores), draws)
        if not self.rollout:
            pods = [pods[row] for row in draws.permutation(len(pods))]
        cluster = Cluster.from_kubernetes({"kind": "List", "items": nodes})
        workload = Workload.from_kubernetes({"kind": "PodList", "items": pods}, which="given")
        return replace(cluster, source=GENERATED), replace(workload, source=GENERATED)

    def _nodes(self, cores: Sequence[int], draws: Draws) -> list[Object]:
        zones = [zone for zone, count in zip("abc", self.zones, strict=True) for _ in range(count)]
        # Comparing a permutation with a threshold selects an exact number of random nodes.
        has_ssd = draws.permutation(self.nodes) < _SSD_SHARE * self.nodes
        is_dedicated = draws.permutation(self.nodes) < self.dedicated * self.nodes
        nodes = []
        for row, size in enumerate(cores):
            name = f"n{row:04}"
            labels = {HOSTNAME: name, ZONE: zones[row % len(zones)], "disktype": "ssd" if has_ssd[row] else "hdd"}
            taints = [{"key": "dedicated", "effect": "NoSchedule"}] if is_dedicated[row] else []
            allocatable = {"cpu": str(size), "memory": f"{_GIB_PER_CORE * size}Gi", "pods": "110"}
            metadata = {"name": name, "labels": labels}
            status = {"allocatable": allocatable}
            nodes.append({"kind": "Node", "metadata": metadata, "spec": {"taints": taints}, "status": status})
        return nodes

    def _pods(self, free_cores: float, draws: Draws) -> list[Object]:
        pods: list[Object] = []
        while True:
            kind = self.services[draws.weighted([kind.weight for kind in self.services], 1)[0]]
            replicas = draws.choice(kind.replicas, 1).item()
            cores = draws.choice(kind.cores, 1).item()
            mib = round(1024 * cores * draws.choice(kind.gib_per_core, 1).item())
            app = f"s{len(pods)}"
            spec = _pod_spec(app, kind.rule, {"cpu": f"{round(1000 * cores)}m", "memory": f"{mib}Mi"})
            for number in range(replicas):
                free_cores -= cores
                if free_cores < 0:
                    return pods
                pods.append({"metadata": {"name": f"{app}-{number}", "labels": {"app": app}}, "spec": spec})


def _pod_spec(app: str, rule: Rule, requests: Object) -> Object:
    container: Object = {"name": "main", "image": "service:v1", "resources": {"requests": requests}}
    spec: Object = {"containers": [container]}
    selector = {"labelSelector": {"matchLabels": {"app": app}}}
    match rule:
        case Rule.ONE_PER_NODE:
            spec["affinity"] = {"podAntiAffinity": {_REQUIRED: [{"topologyKey": HOSTNAME, **selector}]}}
        case Rule.ZONE_SPREAD | Rule.NODE_SPREAD:
            key = ZONE if rule is Rule.ZONE_SPREAD else HOSTNAME
            spread = {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule", **selector}
            spec["topologySpreadConstraints"] = [spread]
        case Rule.ONE_ZONE:
            spec["affinity"] = {"podAffinity": {_REQUIRED: [{"topologyKey": ZONE, **selector}]}}
        case Rule.SSD:
            spec["nodeSelector"] = {"disktype": "ssd"}
        case Rule.HOST_PORT:
            container["ports"] = [{"containerPort": 8080, "hostPort": 8080}]
        case Rule.TOLERATES_DEDICATED:
            spec["tolerations"] = [{"key": "dedicated", "operator": "Exists"}]
    return spec


PLAIN: Final = Services(2, Rule.NONE)
APART: Final = Services(1, Rule.ONE_PER_NODE, (6, 12, 24))
ZONAL: Final = Services(1, Rule.ZONE_SPREAD, (6, 9, 18))
TOGETHER: Final = Services(1, Rule.ONE_ZONE)
ON_SSD: Final = Services(0.7, Rule.SSD)
TOLERANT: Final = Services(1, Rule.TOLERATES_DEDICATED)
DATABASES: Final = Services(0.5, Rule.ONE_PER_NODE, (3, 5), (6, 8), (4,))
EVERY_RULE: Final = [PLAIN, APART, ZONAL, TOGETHER, ON_SSD, TOLERANT]
SIZES: Final = (8, 16, 32)

_TUNE: Final[dict[str, Generator]] = {
    "one replica per node": Family([APART]),
    "zone spread": Family([ZONAL, PLAIN]),
    "zone spread, one small zone": Family([ZONAL, PLAIN], zones=(3, 2, 1)),
    "some services need SSDs": Family([ON_SSD, PLAIN]),
    "dedicated nodes": Family([TOLERANT, PLAIN], dedicated=0.3),
    "services within one zone": Family([TOGETHER, PLAIN], cores=SIZES),
    "rollouts of databases": Family([DATABASES, PLAIN], rollout=True),
    "every rule": Family(EVERY_RULE, dedicated=0.15),
}

_REPORT: Final[dict[str, Generator]] = {
    "one replica per node, mixed nodes": Family([APART, PLAIN], cores=SIZES),
    "rollouts with one replica per node": Family([APART._replace(replicas=(12, 30)), PLAIN], rollout=True),
    "rollouts with zone spread": Family([ZONAL, TOGETHER], rollout=True),
    "zone spread, mixed nodes": Family([ZONAL], cores=SIZES, zones=(2, 2, 1)),
    "node spread": Family([Services(1, Rule.NODE_SPREAD, (24, 48), (0.5, 1, 2)), PLAIN]),
    "host ports": Family([Services(0.3, Rule.HOST_PORT, (6, 12)), PLAIN], cores=SIZES),
    "databases on SSDs": Family([ON_SSD._replace(replicas=(3, 5), cores=(4, 8)), PLAIN], cores=SIZES),
    "dedicated nodes, 90 % load": Family([TOLERANT, APART], dedicated=0.4, load=0.9),
    "twelve nodes": Family([DATABASES, ZONAL, PLAIN], nodes=12),
    "every rule, 90 nodes": Family([*EVERY_RULE, DATABASES], nodes=90, cores=SIZES, dedicated=0.15),
}

SUITE: Final = Suite(
    "services-v1",
    "compare",
    "cpu_allocated_percent",
    higher_is_better=True,
    seeds=16,
    inputs=generated_inputs(_TUNE, _REPORT, order="given"),
)
