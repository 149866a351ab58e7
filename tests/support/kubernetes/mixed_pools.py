"""Generated node pools that share a control plane. Each has priorities, Jobs, budgets, zonal volumes and spread."""

import random

from tests.support.kubernetes.random_changes import HOST, ZONE, namespaced, node

PRIORITIES = {"batch": -10, "normal": 100, "urgent": 1000}
PRIORITY_CLASSES = [
    {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": value}
    for name, value in PRIORITIES.items()
]
_ZONES = 3


def template(pool, name, cpu, priority=None, memory="1Gi", **fields):
    container = {"name": "main", "image": "app", "resources": {"requests": {"cpu": cpu, "memory": memory}}}
    spec = {"containers": [container], "nodeSelector": {"pool": pool}, **fields}
    if priority:
        spec["priorityClassName"] = priority
    return {"metadata": {"labels": {"app": name}}, "spec": spec}


def controller(kind, pool, replicas, pod, **fields):
    labels = pod["metadata"]["labels"]
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod, **fields}
    return namespaced("apps/v1", kind, labels["app"], pool, spec)


def _budget(pool, name):
    spec = {"selector": {"matchLabels": {"app": name}}, "maxUnavailable": 1}
    return namespaced("policy/v1", "PodDisruptionBudget", name, pool, spec)


def _services(rng, pool, count):
    """Yield Deployments, which in turn have a hard spread, a budget, anti-affinity, a soft spread, or nothing."""
    for number in range(count):
        name = f"service{number}"
        selector = {"matchLabels": {"app": name}}
        fields = {}
        if number % 5 in (0, 3):
            action = "ScheduleAnyway" if number % 5 else "DoNotSchedule"
            spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": action, "labelSelector": selector}
            fields["topologySpreadConstraints"] = [spread]
        elif number % 5 == 1:
            yield _budget(pool, name)
        elif number % 5 == 2:
            term = {"labelSelector": selector, "topologyKey": HOST}
            fields["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        cpu = rng.choice(["300m", "500m", "1", "1500m", "2200m"])
        pod = template(pool, name, cpu, rng.choice(["normal", "urgent"]), rng.choice(["1Gi", "8Gi"]), **fields)
        yield controller("Deployment", pool, rng.randint(3, 6), pod)


def _database(pool):
    """Yield a StatefulSet with a budget, and with a bound volume in each zone."""
    storage = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    claim = storage | {"resources": {"requests": {"storage": "1Gi"}}}
    for zone in range(_ZONES):
        rule = {"key": ZONE, "operator": "In", "values": [f"zone-{zone}"]}
        name = f"{pool}-disk{zone}"
        volume = storage | {
            "capacity": {"storage": "1Gi"},
            "csi": {"driver": "disk", "volumeHandle": name},
            "claimRef": {"namespace": pool, "name": f"data-db-{zone}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}},
        }
        yield {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": volume}
        yield namespaced("v1", "PersistentVolumeClaim", f"data-db-{zone}", pool, claim | {"volumeName": name})
    yield _budget(pool, "db")
    claims = [{"metadata": {"name": "data"}, "spec": claim}]
    yield controller("StatefulSet", pool, _ZONES, template(pool, "db", "1500m", "urgent"), volumeClaimTemplates=claims)


def _jobs(pool):
    """Yield a Job that fails at its first eviction or preemption, and one that survives one."""
    for retries in (0, 1):
        pod = template(pool, f"job{retries}", "1", "batch", restartPolicy="Never")
        spec = {"parallelism": 3, "completions": 3, "backoffLimit": retries, "template": pod}
        yield namespaced("batch/v1", "Job", f"job{retries}", pool, spec)


def pool_objects(pool, size):
    """Return the namespace, nodes and workloads of a pool, whose pods request less than half of its CPU."""
    rng = random.Random(pool)
    nodes = [node(pool, number, rng.choice([4, 4, 8])) for number in range(size)]
    for number, item in enumerate(nodes):
        item["metadata"]["labels"][ZONE] = f"zone-{number % _ZONES}"
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": pool}}
    return [namespace, *nodes, *_database(pool), *_services(rng, pool, size * 2 // 5), *_jobs(pool)]


def pod_count(objects):
    """Return the number of pods that some objects create."""
    specs = [item.get("spec", {}) for item in objects]
    return sum(spec.get("replicas", 0) + spec.get("parallelism", 0) for spec in specs)
