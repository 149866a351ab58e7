"""Hypothesis strategies for small clusters and pods as Kubernetes objects.

There are few labels, zones, ports and sizes, so most examples have ties, full domains, affinity, anti-affinity and some
unschedulable pods.

Hypothesis validates each new strategy, which costs more than a draw. So the functions that draw nodes and pods use
only strategies that already exist.
"""

from dataclasses import replace
from functools import cache
from typing import Any

from hypothesis import strategies as st

from k8slab import Cluster, Policy, Workload
from k8slab.policies.profile import policy_from_configuration

Object = dict[str, Any]
ZONE, HOSTNAME = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
KINDS = {
    "nodes": "Node",
    "pods": "Pod",
    "services": "Service",
    "replicaSets": "ReplicaSet",
    "namespaces": "Namespace",
    "podDisruptionBudgets": "PodDisruptionBudget",
}
APPS = st.sampled_from("abc")
APP_LISTS = st.lists(APPS, min_size=1)
KEYS = st.sampled_from([ZONE, ZONE, HOSTNAME, "rack"])
WEIGHTS = st.sampled_from([1, 3, 50, 100])


def rarely(value: st.SearchStrategy[Any], otherwise: Any) -> st.SearchStrategy[Any]:
    """One time in four."""
    usual = st.just(otherwise)
    return _indexes(4).flatmap(lambda draw: value if draw == 0 else usual)


@cache
def _indexes(count: int) -> st.SearchStrategy[int]:
    return st.integers(0, count - 1)


def pick(draw: st.DrawFn, *options: Any) -> Any:
    return options[draw(_indexes(len(options)))]


def is_rare(draw: st.DrawFn) -> bool:
    """True one time in four."""
    return pick(draw, True, False, False, False)


def seldom(draw: st.DrawFn, value: Any, otherwise: Any) -> Any:
    """Return `value` one time in four."""
    return value if is_rare(draw) else otherwise


def seldom_some(draw: st.DrawFn, items: st.SearchStrategy[list[Any]]) -> list[Any]:
    """Draw a list one time in four, and otherwise return an empty one."""
    return draw(items) if is_rare(draw) else []


def lists(items: st.SearchStrategy[Any], most: int) -> st.SearchStrategy[list[Any]]:
    return st.lists(items, max_size=most)


def without_none(**fields: st.SearchStrategy[Any]) -> st.SearchStrategy[Object]:
    return st.fixed_dictionaries(fields).map(lambda made: {k: v for k, v in made.items() if v is not None})


# -- nodes -------------------------------------------------------------------------

TAINTS = st.sampled_from(
    [
        {"key": "gpu", "value": "1", "effect": "NoSchedule"},
        {"key": "spot", "effect": "PreferNoSchedule"},
        {"key": "old", "value": "x", "effect": "PreferNoSchedule"},
        {"key": "gone", "effect": "NoExecute"},
    ]
)
IMAGES = st.sampled_from(
    [
        {"names": ["app:latest"], "sizeBytes": 900 * 2**20},
        {"names": ["db:v1", "db@sha256:1"], "sizeBytes": 300 * 2**20},
        {"names": ["app:latest"], "sizeBytes": 30 * 2**20},
    ]
)
TAINT_LISTS, IMAGE_LISTS = lists(TAINTS, 2), lists(IMAGES, 2)


@cache
@st.composite
def node(draw: st.DrawFn, number: int) -> Object:
    name = f"n{number:02}"
    labels = {HOSTNAME: name}
    for key, values in ((ZONE, ["a", "b", "c", "a", "b", None]), ("rack", ["1", "2", "", None])):
        value = pick(draw, *values)
        labels |= {} if value is None else {key: value}
    if is_rare(draw) and pick(draw, False, True):
        del labels[HOSTNAME]
    allocatable = {
        "cpu": pick(draw, "1", "2", "4", "3900m"),
        "memory": pick(draw, "1Gi", "4Gi", "4Gi", "8Gi", "0"),
        "pods": pick(draw, "2", "5", "110"),
        **seldom(draw, {"example.com/gpu": "3"}, {}),
    }
    cordoned = is_rare(draw) and is_rare(draw)
    return {
        "metadata": {"name": name, "labels": labels},
        "spec": {"taints": seldom_some(draw, TAINT_LISTS), "unschedulable": cordoned},
        "status": {"allocatable": allocatable, "images": seldom_some(draw, IMAGE_LISTS)},
    }


# -- pods --------------------------------------------------------------------------


@st.composite
def label_selector(draw: st.DrawFn) -> Object:
    kind = draw(_indexes(6))
    if kind == 0:
        operator = pick(draw, "In", "NotIn")
        return {"matchExpressions": [{"key": "app", "operator": operator, "values": draw(APP_LISTS)}]}
    if kind == 1:
        return {"matchExpressions": [{"key": "tier", "operator": pick(draw, "Exists", "DoesNotExist")}]}
    return {} if kind == 2 else {"matchLabels": {"app": draw(APPS)}}


LABEL_SELECTOR = label_selector()


def pod_term() -> st.SearchStrategy[Object]:
    return without_none(
        topologyKey=KEYS,
        labelSelector=LABEL_SELECTOR,
        namespaces=rarely(st.just(["other"]), None),
        namespaceSelector=rarely(st.sampled_from([{}, {"matchLabels": {"team": "red"}}]), None),
    )


def weighted(name: str, of: st.SearchStrategy[Any]) -> st.SearchStrategy[list[Object]]:
    return lists(st.fixed_dictionaries({"weight": WEIGHTS, name: of}), 2)


def both_sides() -> st.SearchStrategy[Object]:
    return st.fixed_dictionaries(
        {REQUIRED: rarely(lists(pod_term(), 2), []), PREFERRED: rarely(weighted("podAffinityTerm", pod_term()), [])}
    )


NODE_TERM = st.one_of(
    st.sampled_from(["a", "b"]).map(
        lambda zone: {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
    ),
    st.just({"matchExpressions": [{"key": "rack", "operator": "Exists"}]}),
    st.sampled_from(["n00", "n01"]).map(
        lambda name: {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}
    ),
)
PREFERRED_NODE_TERMS = weighted("preference", NODE_TERM)
REQUIRED_NODE_TERMS = st.lists(NODE_TERM, min_size=1, max_size=2)
BOTH_SIDES = both_sides()


@st.composite
def affinity(draw: st.DrawFn) -> Object:
    made: Object = {"podAffinity": draw(BOTH_SIDES), "podAntiAffinity": draw(BOTH_SIDES)}
    if draw(_indexes(3)) == 0:
        made["nodeAffinity"] = {PREFERRED: draw(PREFERRED_NODE_TERMS)}
        if pick(draw, False, True):
            made["nodeAffinity"][REQUIRED] = {"nodeSelectorTerms": draw(REQUIRED_NODE_TERMS)}
    return made


@st.composite
def spread(draw: st.DrawFn) -> Object:
    hard = pick(draw, False, True)
    made = {
        "topologyKey": draw(KEYS),
        "maxSkew": pick(draw, 1, 2),
        "whenUnsatisfiable": "DoNotSchedule" if hard else "ScheduleAnyway",
        "labelSelector": draw(LABEL_SELECTOR),
        "nodeAffinityPolicy": pick(draw, "Honor", "Ignore"),
        "nodeTaintsPolicy": pick(draw, "Honor", "Ignore"),
    }
    return made | ({"minDomains": pick(draw, 1, 2, 3)} if hard and pick(draw, False, True) else {})


@st.composite
def container(draw: st.DrawFn) -> Object:
    amounts = {
        "cpu": pick(draw, None, "100m", "500m", "1", "0"),
        "memory": pick(draw, None, "256Mi", "1Gi"),
        "example.com/gpu": seldom(draw, "1", None),
    }
    ip, protocol = pick(draw, ("", "TCP"), ("10.0.0.1", "TCP"), ("", "UDP"), ("10.0.0.2", "TCP"))
    return {
        "name": "c",
        "image": pick(draw, "app", "db:v1", "none"),
        "resources": {"requests": {key: amount for key, amount in amounts.items() if amount is not None}},
        "ports": seldom(draw, [{"containerPort": 8, "hostPort": 80, "hostIP": ip, "protocol": protocol}], []),
    }


TOLERATIONS = st.sampled_from(
    [
        {"operator": "Exists"},
        {"key": "gpu", "operator": "Exists"},
        {"key": "spot", "operator": "Equal", "value": ""},
        {"key": "old", "operator": "Exists", "effect": "NoSchedule"},
    ]
)
TOLERATION_LISTS = lists(TOLERATIONS, 2)
CONTAINER_LISTS = st.lists(container(), min_size=1, max_size=2)
AFFINITY = affinity()
SPREAD_LISTS = lists(spread(), 2)


@cache
@st.composite
def pod(draw: st.DrawFn, name: str, priorities: tuple[int, ...] = (0, 10, 1000), constrained: bool = True) -> Object:
    """Draw a pending pod. Unless it is `constrained`, it has no affinity, spread constraints or host ports."""
    labels = {"app": draw(APPS), **seldom(draw, {"tier": "1"}, {})}
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "rs", "uid": "1", "controller": True}
    spec = {
        "containers": draw(CONTAINER_LISTS),
        "tolerations": seldom_some(draw, TOLERATION_LISTS),
        "nodeSelector": {ZONE: "a"} if is_rare(draw) and is_rare(draw) else {},
        "affinity": draw(AFFINITY) if constrained and pick(draw, False, True) else {},
        "topologySpreadConstraints": draw(SPREAD_LISTS) if constrained and pick(draw, False, False, True) else [],
        "priority": pick(draw, *priorities),
        "preemptionPolicy": seldom(draw, "Never", "PreemptLowerPriority"),
        "overhead": seldom(draw, {"cpu": "50m"}, {}),
    }
    if not constrained:
        spec["containers"] = [{**one, "ports": []} for one in spec["containers"]]
    metadata = {
        "name": name,
        "namespace": seldom(draw, "other", "default"),
        "labels": labels,
        "ownerReferences": seldom(draw, [owner], []),
    }
    return {"metadata": metadata, "spec": spec, "status": {}}


@cache
@st.composite
def bound_pod(draw: st.DrawFn, number: int, nodes: int, constrained: bool = True) -> Object:
    made = draw(pod(f"b{number:02}", (0, 0, 10), constrained))
    made["spec"]["nodeName"] = f"n{draw(_indexes(nodes)):02}"
    made["status"] = {"startTime": f"2025-01-01T00:00:{draw(_indexes(4)):02}Z"}
    if is_rare(draw):
        made["metadata"]["deletionTimestamp"] = "2025-01-02T00:00:00Z"
    return made


# -- scenarios ---------------------------------------------------------------------


def named(name: str, namespace: str = "default", labels: Object | None = None) -> Object:
    return {"metadata": {"name": name, "namespace": namespace, "labels": labels or {}}}


SERVICE = APPS.map(lambda app: {**named("s"), "spec": {"selector": {"app": app}}})
REPLICA_SET = APPS.map(lambda app: {**named("rs"), "spec": {"selector": {"matchLabels": {"app": app}}}})
BUDGET = st.integers(0, 1).map(
    lambda left: {
        **named("budget"),
        "spec": {"selector": {"matchLabels": {"app": "a"}}},
        "status": {"disruptionsAllowed": left},
    }
)
NAMESPACES = [named("default", labels={"team": "blue"}), named("other", labels={"team": "red"})]
FIT = st.fixed_dictionaries(
    {
        "scoringStrategy": st.fixed_dictionaries(
            {
                "type": st.sampled_from(["LeastAllocated", "MostAllocated", "RequestedToCapacityRatio"]),
                "resources": st.lists(
                    st.sampled_from(["cpu", "memory", "example.com/gpu"]), min_size=1, max_size=3, unique=True
                ).map(lambda names: [{"name": name, "weight": 1 + len(name) % 3} for name in names]),
                "requestedToCapacityRatio": st.just(
                    {
                        "shape": [
                            {"utilization": 0, "score": 0},
                            {"utilization": 60, "score": 10},
                            {"utilization": 100, "score": 3},
                        ]
                    }
                ),
            }
        ),
        "ignoredResources": rarely(st.just(["example.com/gpu"]), []),
    }
)
BALANCED = st.permutations(["cpu", "memory", "example.com/gpu"]).map(
    lambda names: {"resources": [{"name": name, "weight": 1} for name in names]}
)
INTER_POD_AFFINITY_ARGS = st.fixed_dictionaries(
    {"hardPodAffinityWeight": st.sampled_from([0, 1, 7]), "ignorePreferredTermsOfExistingPods": st.booleans()}
)
DEFAULT_SPREAD = {"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
ARGUMENTS = st.fixed_dictionaries(
    {},
    optional={
        "NodeResourcesFit": FIT,
        "NodeResourcesBalancedAllocation": BALANCED,
        "InterPodAffinity": INTER_POD_AFFINITY_ARGS,
        "PodTopologySpread": st.just({"defaultingType": "List", "defaultConstraints": [DEFAULT_SPREAD]}),
    },
)


@st.composite
def sequences(draw: st.DrawFn) -> Object:
    """A cluster and pods to schedule one after another, as the recorded scenarios hold them."""
    count = draw(st.integers(1, 6))
    bound = draw(st.integers(0, 3 * count))
    found = {
        "nodes": [draw(node(number)) for number in range(count)],
        "pods": [draw(bound_pod(number, count)) for number in range(bound)],
        "pending": [draw(pod(f"p{number:02}")) for number in range(draw(st.integers(1, 7)))],
        "services": seldom_some(draw, lists(SERVICE, 1)),
        "replicaSets": seldom_some(draw, lists(REPLICA_SET, 1)),
        "namespaces": pick(draw, [], NAMESPACES),
        "podDisruptionBudgets": seldom_some(draw, lists(BUDGET, 1)),
    }
    arguments = draw(ARGUMENTS) if is_rare(draw) else {}
    config = [{"name": name, "args": args} for name, args in arguments.items()]
    lists_of = {key: {"items": items} for key, items in found.items()}
    return {"category": "sequence", "pluginConfig": config, **lists_of}


def cluster_of(scenario: Object) -> Cluster:
    """Build the Cluster from everything except the pending pods."""
    items = [{"kind": kind, **item} for key, kind in KINDS.items() for item in scenario[key]["items"]]
    return complete_cluster({"kind": "List", "items": items})


def complete_cluster(objects) -> Cluster:
    """Read all objects of a cluster. As for the reference scheduler, an owner that they lack does not exist."""
    cluster = Cluster.from_kubernetes(objects)
    return replace(cluster, objects=cluster.objects.without_derived_controllers())


def workload_of(scenario: Object) -> Workload:
    """The pods to schedule."""
    return Workload.from_kubernetes({"kind": "PodList", "items": scenario["pending"]["items"]}, which="given")


def policy_of(scenario: Object) -> Policy:
    """The default profile with the scenario's arguments."""
    return policy_from_configuration({"profiles": [{"pluginConfig": scenario["pluginConfig"]}]})
