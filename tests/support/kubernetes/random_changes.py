"""Seeded random clusters, and changes to them, as manifests that users would write.

Each case has its own namespace, and its pods select its own nodes, so that many cases can share a control plane.
"""

import copy
import random
from dataclasses import dataclass, field

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
PRIORITY_CLASS = {
    "apiVersion": "scheduling.k8s.io/v1",
    "kind": "PriorityClass",
    "metadata": {"name": "high"},
    "value": 1000,
}
TAINT = {"key": "maintenance", "effect": "NoExecute"}
STRATEGIES = {
    "Deployment": [
        {},
        {},
        {"type": "Recreate"},
        *(
            {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}
            for surge, unavailable in ((1, 0), (0, 1), (1, 1), ("100%", 0), ("50%", "50%"))
        ),
    ],
    "StatefulSet": [{}, {}, {}, {"type": "OnDelete"}, {"rollingUpdate": {"partition": 1}}],
    "DaemonSet": [
        {},
        {},
        {"type": "OnDelete"},
        {"rollingUpdate": {"maxUnavailable": 2}},
        {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
    ],
}


@dataclass
class Case:
    """`objects` are created first, and then each of `later` in turn. `change` has the arguments of `change()`."""

    name: str
    objects: list
    later: list = field(default_factory=list)
    unready: bool = False
    change: dict = field(default_factory=dict)


def namespaced(version, kind, name, namespace, spec):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec}


def node(pool, number, cores):
    name, size = f"{pool}-n{number}", {"cpu": str(cores), "memory": "64Gi", "pods": "110"}
    labels = {"pool": pool, HOST: name, ZONE: f"zone-{number % 2}"}
    status = {"allocatable": size, "capacity": size, "conditions": [{"type": "Ready", "status": "True"}]}
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, "status": status}


def workload(rng, pool, kind, name, replicas):
    labels = {"app": name}
    selector = {"matchLabels": labels}
    container = {"name": "main", "image": "app:1", "resources": {"requests": {"cpu": "1"}}}
    pod = {"containers": [container], "nodeSelector": {"pool": pool}}
    spec = {"selector": selector, "template": {"metadata": {"labels": labels}, "spec": pod}}
    keys = {"matchLabelKeys": ["pod-template-hash"]} if kind == "Deployment" and rng.random() < 0.3 else {}
    constraint = rng.choice(["none"] * 4 + ["anti-affinity", "anti-affinity", "spread", "port"])
    if constraint == "port":
        container["ports"] = [{"containerPort": 80, "hostPort": 8000 + sum(name.encode())}]
    elif constraint == "anti-affinity" and kind != "DaemonSet":
        terms = [{"labelSelector": selector, "topologyKey": HOST, **keys}]
        pod["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    elif constraint == "spread" and kind != "DaemonSet":
        hard = {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
        pod["topologySpreadConstraints"] = [{"labelSelector": selector, "topologyKey": ZONE, **hard, **keys}]
    if rng.random() < 0.15:
        pod["tolerations"] = [{"key": TAINT["key"], "operator": "Exists"}]
    if kind == "Job":
        pod["restartPolicy"] = "Never"
        spec = {"template": spec["template"], "parallelism": min(replicas, 2), "backoffLimit": rng.choice([0, 6, 6])}
        return namespaced("batch/v1", kind, name, pool, spec)
    spec["strategy" if kind == "Deployment" else "updateStrategy"] = copy.deepcopy(rng.choice(STRATEGIES[kind]))
    if kind != "DaemonSet":
        spec["replicas"] = replicas
    if kind == "StatefulSet":
        spec |= {"serviceName": name, "podManagementPolicy": rng.choice(["OrderedReady", "Parallel"])}
    return namespaced("apps/v1", kind, name, pool, spec)


def edited(rng, manifest, version):
    """Return the manifest with other replicas, another template, or both. The image, env or annotation shows which."""
    manifest = copy.deepcopy(manifest)
    spec = manifest["spec"]
    template, container = spec["template"], spec["template"]["spec"]["containers"][0]
    edit = rng.choice(["image", "image", "env", "annotation", "larger", "too large", "selector", "priority", "scale"])
    if "replicas" in spec and (edit == "scale" or rng.random() < 0.2):
        spec["replicas"] = max(1, spec["replicas"] + rng.choice([-2, -1, 1, 2, 4]))
        if edit == "scale":
            return manifest
    if edit == "env":
        container["env"] = [{"name": "VERSION", "value": version}]
    elif edit == "annotation":
        template["metadata"]["annotations"] = {"checksum/config": version}
    else:
        container["image"] = f"app:{version}"
    if edit in ("larger", "too large"):
        container["resources"]["requests"]["cpu"] = "2" if edit == "larger" else "9"
    elif edit == "selector":
        template["spec"]["nodeSelector"][ZONE] = rng.choice(["zone-0", "zone-9"])
    elif edit == "priority":
        template["spec"]["priorityClassName"] = "high"
    if manifest["kind"] == "Deployment" and rng.random() < 0.07:
        spec["paused"] = True
    return manifest


def random_case(seed):
    rng, pool = random.Random(seed), f"case-{seed}"
    cores = rng.randint(2, 4)
    nodes = [node(pool, number, cores) for number in range(rng.randint(2, 5))]
    kind = rng.choice(["Deployment"] * 4 + ["StatefulSet"] * 2 + ["DaemonSet"])
    main = workload(rng, pool, kind, "web", rng.randint(2, len(nodes) + 2))
    case = Case(pool, [*nodes, main], unready=rng.random() < 0.1)
    pods = main["spec"].get("replicas", len(nodes))
    # A second workload often leaves no free capacity, or room for one pod.
    others = len(nodes) * cores - pods - rng.choice([0, 0, 1, 2, 4])
    if others > 0 and rng.random() < 0.7:
        other = workload(rng, pool, rng.choice(["Deployment"] * 3 + ["StatefulSet", "Job"]), "other", others)
        case.later.append(other)
        pods += other["spec"].get("parallelism", others)
    if rng.random() < 0.2:
        hard = {rng.choice(["requests.cpu", "pods"]): str(pods + rng.choice([0, 0, 1, 3]))}
        case.later.append(namespaced("v1", "ResourceQuota", "quota", pool, {"hard": hard}))
    if rng.random() < 0.07:
        limits = [{"type": "Container", "default": {"cpu": "1"}}]
        case.later.append(namespaced("v1", "LimitRange", "limits", pool, {"limits": limits}))
    for name in ("web", "other"):
        if rng.random() < 0.35:
            rule = rng.choice([{"maxUnavailable": 1}] * 2 + [{"minAvailable": n} for n in (1, 2, "50%", "100%")])
            spec = {"selector": {"matchLabels": {"app": name}}, **rule}
            case.later.append(namespaced("policy/v1", "PodDisruptionBudget", name, pool, spec))
    if rng.random() < 0.15:  # The dump may then show an unfinished rollout.
        main = edited(rng, main, "2")
        case.later.append(main)
    add_change(rng, case, main, [one["metadata"]["name"] for one in nodes])
    return case


def add_change(rng, case, main, nodes):
    steps = rng.choice(
        ["apply"] * 7
        + ["restart"] * 2
        + ["drain"] * 3
        + ["new", "taint", "add", "cordon apply", "add drain", "apply drain", "add apply"]
    ).split()
    some = rng.sample(nodes, rng.randint(1, min(2, len(nodes) - 1)))
    if "apply" in steps or ("restart" in steps and main["spec"].get("paused")):  # kubectl restarts no paused Deployment
        case.change["apply"] = [edited(rng, main, "3")]
    elif "restart" in steps:
        case.change["restart"] = f"{main['kind']}/{case.name}/web"
    if "new" in steps:
        new = workload(rng, case.name, rng.choice([*STRATEGIES, "Job"]), "new", rng.randint(1, 4))
        new["spec"]["template"]["spec"] |= rng.choice([{}, {"priorityClassName": "high"}])
        case.change["apply"] = [new]
    if "taint" in steps:
        case.change["taint"] = dict.fromkeys(some, "{key}:{effect}".format(**TAINT))
    if "cordon" in steps:
        case.change["cordon"] = some
    if "add" in steps:
        case.change["add_nodes"] = 2  # one to each zone
    if "drain" in steps:
        case.change |= {"drain": some, "one_by_one": rng.random() < 0.4}
