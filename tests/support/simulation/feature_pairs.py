"""Seeded small simulations that combine any features, and the invariants that each run must keep."""

from collections import Counter
from dataclasses import dataclass, field, replace
from random import Random

import numpy as np

from k8slab import Cluster, Kueue, Simulation, Workload
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.job_columns import GANG, MIN_COUNT_LABEL
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.instants import SECOND_NS
from k8slab.state import EVENT_TYPES
from tests.support.claims.claim_manifests import DRIVER, manifest
from tests.support.gpus.gpu_checker import check_journal
from tests.support.kubernetes.dumps import container, node, pod
from tests.support.kueue.manifests import kueue_object, team

UNTIL_S = 1200
SMALL = {"cpu": "500m", "memory": "1Gi"}
_QUICK_SCALE_DOWN = {"scan_interval": "40s", "unneeded_time": "1m", "delay_after_add": "1m", "evict_bare_pods": True}


@dataclass
class Plan:
    """The inputs of a simulation, to which each feature adds."""

    random: Random
    features: tuple[str, ...]
    objects: list = field(default_factory=list)
    parts: list = field(default_factory=list)
    settings: dict = field(default_factory=lambda: {"autoscalers": []})
    # By prefix of the pods' names: the earliest start in seconds, the size of the gang, and the allowed zone.
    starts: dict = field(default_factory=dict)
    gangs: dict = field(default_factory=dict)
    zones: dict = field(default_factory=dict)

    def __post_init__(self):
        resources = {"cpu": 4, "memory": "16Gi", **({"gpu": 2} if "gpus" in self.features else {})}
        self.machine = sim.InstanceType(name="m4", resources=resources, price_per_hour=1, boot="40s")
        self.groups = [
            sim.NodeGroup(name=zone, instance_type=self.machine, zone=zone, initial=2, max_size=4) for zone in "ab"
        ]
        pool = sim.NodePool(instance_types=[self.machine], zones=["a", "b"], initial={"m4": 4}, limits={"cpu": 32})
        self.karpenter = sim.Karpenter(node_pools=[pool], poll="40s")
        self.nodes = sim.cluster_of(self.karpenter.groups if "karpenter" in self.features else self.groups)
        # The Deployment that autoscalers and controllers act on.
        self.web = "default/web" if "dump" in self.features else "web"

    def pick(self, *choices):
        return self.random.choice(choices)

    def pods(self, name, count, **columns):
        """Return a table of pods with random requests and times. `columns` replace those."""
        draws = {"cpu": ("500m", "1", "2"), "arrival_s": range(0, 600, 30), "duration_s": (0, 45, 200, 500)}
        drawn = {column: [self.pick(*values) for _ in range(count)] for column, values in draws.items()}
        names = [f"{name}-{number}" for number in range(count)]
        return Workload.from_frame({"pod": names, "memory": ["1Gi"] * count, **drawn, **columns})


def _controller(kind, name, **spec):
    labels, version = {"app": name}, "batch/v1" if kind == "Job" else "apps/v1"
    owner = {"apiVersion": version, "kind": kind, "name": name, "uid": name, "controller": True}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container(**SMALL)]}}
    spec = {"selector": {"matchLabels": labels}, "template": template, **spec}
    made = {"kind": kind, "metadata": {"name": name, "uid": name}, "spec": spec}

    def owned(suffix, on):
        item = pod(f"{name}-{suffix}", on, "Running" if on else "Pending", containers=[container(**SMALL)])
        item["metadata"] |= {"labels": labels, "ownerReferences": [owner], "uid": f"{name}-{suffix}"}
        return item

    return made, owned


def _dump(plan):
    names = list(plan.nodes.names)
    for kind, name, spec in (
        ("ReplicaSet", "web", {"replicas": plan.pick(2, 4, 5)}),
        ("StatefulSet", "db", {"replicas": plan.pick(1, 3)}),
        ("Job", "report", {"completions": 4, "parallelism": 2}),
    ):
        made, owned = _controller(kind, name, **spec)
        plan.objects += [made, *(owned(number, plan.pick(*names, None)) for number in range(2))]
    plan.objects[-1]["metadata"] |= plan.pick({}, {"deletionTimestamp": "2026-01-01T00:01:00Z"})
    budget = {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}}
    plan.objects += [{"kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": budget}]
    plan.objects.append(pod("bare", names[0]))
    plan.objects.append(pod("waiting", phase="Pending", status=plan.pick({}, {"nominatedNodeName": names[1]})))


def _late(plan):
    at = plan.starts["late"] = plan.pick(1, 300, 600)
    plan.parts.append(sim.Job("late", SMALL, at=at, completions=4, parallelism=2, durations=plan.pick(0, "90s")))
    plan.parts.append(plan.pods("late-trace", 3, arrival_s=[at, at + 100, 2 * UNTIL_S]))


def _queue(plan):
    plan.settings["queue"] = plan.pick("fcfs", "sjf", "easy", "drf")
    plan.parts.append(plan.pods("queued", 8, estimate_s=[plan.pick(60, 600) for _ in range(8)]))


def _progress(plan):
    plan.settings["checkpoints"] = sim.Checkpoints(plan.pick(None, "1m"), restart_cost=plan.pick(0, 10))
    if "kueue" not in plan.features:
        plan.settings["queue"] = plan.pick("srtf", "tiresias", "priority")
    plan.settings |= plan.pick({}, {"speed": [sim.LocalitySpeed(0.5), sim.CpuContention(0.8)]})
    plan.parts.append(plan.pods("suspended", 8, cpu=["3"] * 8))


def _dependencies(plan):
    plan.parts.append(plan.pods("child", 6, job=list("abcdef"), depends_on=[None, "a", "a", "b;c", None, "d;e"]))


def _gangs(plan):
    for name, size in (("pair", 2), ("wide", plan.pick(3, 5))):
        same = {"cpu": "2", "arrival_s": plan.pick(0, 100), "duration_s": plan.pick(150, 400), "gang": name}
        same |= plan.pick({}, {"topology_key": "zone"}) | plan.pick({}, {"gpu": 1} if "gpus" in plan.features else {})
        plan.parts.append(plan.pods(name, size, **{column: [value] * size for column, value in same.items()}))
        plan.gangs[name] = size
    # Without a minimum, a gang is the pods that exist, and a quota can reject some.
    labels = {GANG: "ring"} | ({MIN_COUNT_LABEL: "2"} if "quota" in plan.features else {})
    plan.parts.append(sim.Job("ring", SMALL, labels=labels, completions=2, parallelism=2, durations="200s"))
    plan.gangs["ring"] = 2


def _claims(plan):
    plan.objects.append(manifest("DeviceClass", "card", {}))
    for name in list(plan.nodes.names)[:2]:
        pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": DRIVER, "nodeName": name, "pool": pool, "devices": [{"name": "d0"}]}
        plan.objects.append(manifest("ResourceSlice", name, spec))
    for number in range(3):
        name, zone, size = f"disk{number}", plan.pick("a", "b"), {"storage": "1Gi"}
        terms = [{"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}]
        shared = {"accessModes": ["ReadWriteOncePod"]}
        volume = {**shared, "capacity": size, "csi": {"driver": DRIVER, "volumeHandle": name}}
        volume |= {"claimRef": {"namespace": "default", "name": name}}
        volume |= {"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}
        claim = {**shared, "resources": {"requests": size}, "volumeName": name}
        request = {"name": "main", "exactly": {"deviceClassName": "card"}}
        plan.objects += [
            manifest("PersistentVolume", name, volume),
            manifest("PersistentVolumeClaim", name, claim, annotations={"pv.kubernetes.io/bind-completed": "yes"}),
            manifest("ResourceClaim", name, {"devices": {"requests": [request]}}),
        ]
        uses = {
            name: {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]},
            f"card{number}": {"resourceClaims": [{"name": "main", "resourceClaimName": name}]},
        }
        for prefix, spec in uses.items():
            pods = [pod(f"{prefix}-{n}", phase="Pending", containers=[container(**SMALL)], **spec) for n in range(2)]
            times = {"arrival_ns": [0, 60], "duration_ns": [plan.pick(100, 700), 200]}
            times = {key: np.array(values) * SECOND_NS for key, values in times.items()}
            plan.parts.append(replace(Workload.from_kubernetes(pods), **times))
        plan.zones[name] = zone


def _gpus(plan):
    plan.parts.append(plan.pods("gpu", 10, gpu=[plan.pick("300m", "600m", "1", "2") for _ in range(10)]))
    plan.parts.append(sim.Deployment("serve", {**SMALL, "gpu": "600m"}, replicas=3))


def _faults(plan):
    plan.settings["faults"] = [
        plan.pick(sim.NodeFailures(mtbf="15m", repair="7m"), sim.ZoneFailures(mtbf="10m", repair="7m")),
        plan.pick(sim.PodCrashes(mtbf="15m"), sim.FlappingHeartbeats(mtbf="20m"), sim.OomKills(limit_factor=1.1)),
    ]


def _drains(plan):
    drains = [sim.Drain(node=plan.nodes.names[row], at=plan.pick(0, 90, 400), uncordon="12m") for row in (0, 1)]
    plan.settings["health"] = sim.Health(drains=drains)


def _preemption(plan):
    plan.parts.append(plan.pods("urgent", 5, priority=[100] * 5, cpu=["3"] * 5, duration_s=[150] * 5))


def _workloads(plan):
    plan.parts += [sim.DaemonSet("agent", {"cpu": "100m"}), sim.StatefulSet("log", SMALL, replicas=2, startup="20s")]


def _quota(plan):
    plan.settings["namespaces"] = [sim.Namespace(quotas=[sim.Quota(hard={"requests.cpu": plan.pick(8, 14)})])]


def _kueue(plan):
    covered = {"cpu": plan.pick(4, 8), "memory": "64Gi", "gpu": 8}
    quotas = [{"name": name, "nominalQuota": quota} for name, quota in covered.items()]
    group = {"coveredResources": list(covered), "flavors": [{"name": zone, "resources": quotas} for zone in "ab"]}
    objects = [kueue_object("ResourceFlavor", zone, nodeLabels={ZONE: zone}) for zone in "ab"]
    objects += team("default", group, preemption={"withinClusterQueue": "LowerPriority"})
    plan.settings["kueue"] = Kueue(objects, eviction_delay=plan.pick(0, 20))
    plan.parts.append(plan.pods("admitted", 10, priority=[plan.pick(0, 5) for _ in range(10)]))


def _store(plan):
    plan.settings["store"] = sim.Store(mtbf=plan.pick(None, "5m"))


class Meddler:
    """A custom controller that takes one random action at each call."""

    period, watches = "70s", ("node_not_ready",)

    def __init__(self, workload, groups):
        self.workload, self.node_groups = workload, groups

    def reconcile(self, cluster, actions):
        def any_of(items):
            return items[cluster.rng.integers(len(items))].name

        nodes, pods = [item for item in cluster.nodes() if not item.removing], cluster.pods(phase="running")
        choice = cluster.rng.integers(6)
        if choice == 0:
            actions.scale(self.workload, int(cluster.rng.integers(7)))
        elif choice == 1 and pods:
            actions.evict(any_of(pods))
        elif choice in (2, 3) and nodes:
            (actions.cordon if choice == 2 else actions.uncordon)(any_of(nodes))
        elif choice == 4 and self.node_groups:
            group = cluster.node_group(any_of(self.node_groups))
            if group.size < group.max_size:
                actions.add_node(group.name)
        elif self.node_groups and len(nodes) > 2:
            actions.remove_node(any_of(nodes))


def _controllers(plan):
    has_scaler = {"cluster-autoscaler", "karpenter"} & set(plan.features)
    plan.settings["controllers"] = [Meddler(plan.web, () if has_scaler else plan.groups)]


def _autoscaler(make):
    return lambda plan: plan.settings["autoscalers"].append(make(plan))


FEATURES = {
    "dump": _dump, "late": _late, "queue": _queue, "gangs": _gangs, "claims": _claims, "gpus": _gpus,
    "faults": _faults, "drains": _drains, "preemption": _preemption, "workloads": _workloads, "quota": _quota,
    "store": _store, "kueue": _kueue, "controllers": _controllers, "progress": _progress,
    "dependencies": _dependencies,
    "hpa": _autoscaler(lambda plan: sim.HorizontalAutoscaler(plan.web, 1, 8)),
    "threshold": _autoscaler(lambda plan: sim.ThresholdAutoscaler(plan.web, 1, 8)),
    "vpa": _autoscaler(lambda plan: sim.VerticalAutoscaler(plan.web, plan.pick("in-place", "recreate"))),
    "descheduler": _autoscaler(lambda plan: sim.Descheduler(period="2m", deviation=plan.pick(True, False))),
    "cluster-autoscaler": _autoscaler(lambda plan: sim.ClusterAutoscaler(groups=plan.groups, **_QUICK_SCALE_DOWN)),
    "karpenter": _autoscaler(lambda plan: plan.karpenter),
}  # fmt: skip
# A workload has one horizontal autoscaler, and a run has one node autoscaler.
EXCLUSIVE = ({"hpa", "threshold"}, {"cluster-autoscaler", "karpenter"})


def _node_objects(nodes):
    gpus = {"alibabacloud.com/gpu-count": "2"} if "gpu" in nodes.schema.names else {}
    for row, name in enumerate(nodes.names):
        labels = {key: column[row] for key, column in nodes.labels.items() if column[row] is not None}
        status = {"allocatable": {"cpu": "4", "memory": "16Gi", "pods": "110", **gpus}}
        yield node(name, metadata={"name": name, "labels": labels}, status=status)


def build(features, seed):
    """Return a simulation with the named features, and its plan."""
    plan = Plan(Random(f"{features} {seed}"), tuple(features))
    shapes = Workload.from_frame({"pod": ["s", "m"], "cpu": ["700m", "2"], "memory": ["1Gi", "2Gi"]})
    plan.parts.append(sim.PodStream("batch", shapes, sim.Poisson(plan.pick("30s", "90s")), sim.Exponential("2m")))
    for name in features:
        FEATURES[name](plan)
    objects = [*_node_objects(plan.nodes), *plan.objects]
    if "dump" in features:
        return Simulation.from_kubernetes(objects, workload=plan.parts, seed=seed, **plan.settings), plan
    web = sim.Deployment("web", SMALL, replicas=3, startup="10s", load=sim.Load("2", swing=0.8, period="10m"))
    cluster = Cluster.from_kubernetes(objects) if plan.objects else plan.nodes
    return Simulation(cluster, [web, *plan.parts], seed=seed, **plan.settings), plan


def random_features(seed):
    """Return the names of about six features."""
    features = Random(seed).sample(sorted(FEATURES), 6)
    for exclusive in EXCLUSIVE:
        if exclusive <= set(features):
            features.remove(min(exclusive))
    return [name for name in FEATURES if name in features]


def random_simulation(seed):
    """Return a simulation with about six features."""
    return build(random_features(seed), seed)[0]


def check_run(run, plan):
    """Assert the invariants of the final state, and replay the journal to assert those of every time step."""
    state = run.world.state
    state.check()
    assert (state.requested <= state.allocatable).all()
    assert (state.pod_node[state.pod_runs_ns < NEVER] >= 0).all()
    if "gpus" in plan.features:
        check_journal(state)
    names = [state.pod_name(row).removeprefix("default/") for row in range(state.pod_count)]
    prefixes, labels = [name.partition("-")[0] for name in names], state.node_columns().labels
    journal, bound, placed = state.journal.columns(), {}, Counter()
    events = list(zip(*(journal[key].tolist() for key in ("time_ns", "verb", "pod_row", "node_row")), strict=True))
    assert (np.diff(journal["time_ns"]) >= 0).all()
    for position, (time_ns, verb, row, node_row) in enumerate(events):
        if EVENT_TYPES[verb] == "BOUND":
            prefix = prefixes[row]
            assert row not in bound, f"{names[row]} is bound twice"
            assert time_ns >= plan.starts.get(prefix, 0) * SECOND_NS, f"{names[row]} starts early"
            assert plan.zones.get(prefix) in (None, labels[ZONE][node_row]), f"{names[row]} is far from its volume"
            assert prefix not in plan.zones or prefix not in [prefixes[other] for other in bound], "a volume is shared"
            bound[row] = node_row
            # The pods of a gang that run together in this step. They may be preempted before it ends.
            placed[prefix] = sum(prefixes[other] == prefix for other in bound)
            on_node = [other for other in bound if bound[other] == node_row]
            cards = {prefixes[other] for other in on_node if prefixes[other].startswith("card")}
            assert len(cards) <= 1, f"{names[row]} shares a device with another claim"
            if "vpa" not in plan.features:  # otherwise the final requests are not those of that time
                used = state.pod_request[on_node].sum(axis=0)
                assert (used <= state.allocatable[:, node_row]).all(), f"{names[row]} overfills its node"
        elif EVENT_TYPES[verb] in ("UNBOUND", "FINISHED", "POD_REMOVED"):
            assert bound.pop(row, -1) == node_row, f"{names[row]} is released from the wrong node"
        if position + 1 == len(events) or events[position + 1][0] > time_ns:
            running = Counter(prefixes[other] for other in bound)
            for gang, size in plan.gangs.items():
                assert not placed[gang] or (running[gang] or placed[gang]) >= size, (
                    f"gang {gang} starts in part at {time_ns} ns"
                )
            placed.clear()
    assert bound == {row: at for row, at in enumerate(state.pod_node.tolist()) if at >= 0}
    assert (journal["verb"] == EVENT_TYPES.index("BOUND")).sum() > 3
    assert all(len(frame.columns) for frame in run.frames.values())
    assert run.metrics["pods_arrived"][0] > 3
