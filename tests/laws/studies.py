"""Seeded random studies. A study is plain data, mostly in the form of a scenario file, so that it can be shrunk."""

from random import Random

from k8slab.domain.cluster.job_columns import WORKFLOW
from k8slab.domain.cluster.pod_spec import ZONE
from tests.laws.action_studies import draw_actions
from tests.laws.building import cluster_of, has_partition, is_elastic, of_kind, services, types_of
from tests.support.simulation import feature_pairs

HOST = "kubernetes.io/hostname"
POLICIES = ("kube-default", "most-allocated", "least-allocated", "best-fit", "first-fit", "dot-product", "random")
FIRST_WITH_ACTIONS = 100_000
FIRST_ABOUT_ACTIONS = 200_000
TRACKING_QUEUES = ("srtf", "priority", "tiresias", "conservative")


class Choices(Random):
    is_stormy = False  # If true, the rare features are twice as likely.

    def pick(self, *choices):
        return self.choice(choices)

    def chance(self, probability):
        return self.random() < probability * (2 if self.is_stormy and probability <= 0.4 else 1)

    def maybe(self, probability, **entries):
        return entries if self.chance(probability) else {}

    def moment(self):
        """Most times are round, so that events coincide as they do in a study that a person writes."""
        return self.pick(60 * self.randrange(11), 60 * self.randrange(1, 11), self.randrange(1, 600))

    def requests(self):
        return {"cpu": self.pick("250m", "500m", "1", "1500m"), "memory": self.pick("512Mi", "1Gi", "3Gi")}


def draw(seed):
    """Return the study of a seed.

    One in eight is static, one in four combines features of `feature_pairs`, and one in 40 is large. A third of the
    others are stormy, a fifth have overcommitted nodes, and in a third the jobs of the trace form workflows.
    Two in seven of those without a job queue or a store have schedulers that take time. Three in 11 have start delays.
    From `FIRST_WITH_ACTIONS` on, those without a job queue have random moves and resizes.
    From `FIRST_ABOUT_ACTIONS` on, all are studies of `draw_actions`.
    """
    rng = Choices(seed)
    if seed >= FIRST_ABOUT_ACTIONS:
        return draw_actions(rng, seed)
    if seed % 8 == 7:
        return draw_static(rng)
    if seed % 4 == 1:
        return {"seed": seed, "until": feature_pairs.UNTIL_S, "features": feature_pairs.random_features(seed)}
    if seed % 40 == 20:
        return draw_large(rng, seed)
    rng.is_stormy = seed % 3 == 2
    study = {"seed": seed, "until": rng.pick(600, 1200, 1800, 1800, 2400) if rng.chance(0.96) else rng.pick(1, 20)}
    study |= rng.maybe(0.3, policy=rng.choice(POLICIES)) | rng.maybe(0.4, start_ready=False)
    study |= rng.maybe(0.25, usage="workloads")
    lists = "deployment statefulset daemonset job stream pods update autoscaler fault budget drain namespace"
    study |= {key: [] for key in lists.split()}
    has_gpus = rng.chance(0.2)
    draw_nodes(rng, study, has_gpus)
    draw_services(rng, study, has_gpus)
    draw_batch(rng, study, has_gpus)
    draw_trouble(rng, study)
    draw_sizes_and_prices(rng, study)
    if seed % 5 == 0:
        draw_overcommit(rng, study)
    if seed % 3 == 0:
        for row in study["pods"]:
            row[f"label:{WORKFLOW}"] = rng.pick("w0", "w1", "w2")
    has_job_queue = "queue" in study or is_elastic(study) or any("gang" in row for row in study["pods"])
    if seed >= FIRST_WITH_ACTIONS and not has_job_queue:
        study["actions"] = True
    if seed % 7 in (2, 4) and not (has_job_queue or "store" in study):
        time = rng.pick("10ms", 2, 15, {"kind": "exponential", "mean": 5})
        study["schedulers"] = {"count": rng.pick(1, 2, 4), "decision_time": time}
    if seed % 11 in (3, 6, 8):
        draw_start_delays(rng, study)
    if not has_job_queue and (study["pods"] or study["job"] or study["stream"]):
        draw_job_settings(rng, study)
    return {key: value for key, value in study.items() if value != []}


def draw_job_settings(rng, study):
    """Add the settings of jobs that work beside schedulers, moves and resizes."""
    if ("schedulers" in study or "actions" in study) and not has_partition(study):
        study |= rng.maybe(0.4, checkpoints={"interval": 60, "restart_cost": rng.pick(0, 10)})
    if "schedulers" in study and "actions" not in study:
        study |= rng.maybe(0.4, queue=rng.pick("fcfs", "sjf"))


def draw_start_delays(rng, study):
    parts = [part for key in ("deployment", "statefulset", "daemonset", "job") for part in study[key]]
    for part in parts:
        part["labels"] = part.get("labels", {}) | {"image": rng.pick("a", "b", "a;c"), "function": part["name"]}
    for row in study["pods"]:
        row |= {"label:image": rng.pick("a", "b"), "label:function": "f", "label:inputs": rng.pick("x", "x;y")}
    limits = rng.maybe(0.3, capacity="2G") | rng.maybe(0.3, keep=60) | rng.maybe(0.3, serial=False)
    delay = rng.pick(5, {"kind": "exponential", "mean": 10})
    settings = [
        {"kind": "images", "sizes": "1G", "bytes_per_second": rng.pick("100M", "15M"), **limits},
        {"kind": "containers", "delay": delay, "keep": 120},
        *([{"kind": "files", "sizes": "1G", "bytes_per_second": "50M"}] if study["pods"] else []),
    ]
    study["start_delays"] = rng.sample(settings, rng.randint(1, len(settings)))


def draw_nodes(rng, study, has_gpus):
    def machine(name, cores, price, **more):
        size = {"cpu": cores, "memory": f"{2 * cores}Gi", **({"gpu": 2} if has_gpus else {})}
        return {"name": name, "resources": size, "price_per_hour": price, "boot": rng.pick(30, 90), **more}

    kind = rng.pick("fixed", "fixed", "cluster", "karpenter")
    spot = rng.maybe(0.35 * (kind != "fixed"), labels={"karpenter.sh/capacity-type": "spot"})
    types = [
        machine("m4", 4, 0.2),
        machine("m8", 8, 0.15 if spot else 0.38, **spot, **rng.maybe(0.1, launch_failure=0.3)),
    ]
    if kind == "karpenter":
        pool = {"instance_types": types, "zones": ["a", "b"], "initial": {"m4": rng.randrange(5)}}
        pool |= {"limits": {"cpu": rng.pick(24, 64)}, "consolidate_after": rng.pick(0, 60, 300)}
        study["autoscaler"].append({"kind": kind, "node_pools": [pool | rng.maybe(0.15, expire_after=700)]})
    else:
        groups = [
            {"name": zone, "zone": zone, "instance_type": size, "initial": rng.randint(zone == "a", 3), "max_size": 4}
            for zone, size in zip("ab", types, strict=True)
        ]
        if kind == "fixed":
            study["cluster"] = {"groups": groups}
        else:
            groups[0] |= rng.maybe(0.5, min_size=1)
            delays = rng.maybe(0.8, unneeded_time=120, delay_after_add=120) | rng.maybe(0.3, unready_time=300)
            study["autoscaler"].append({"kind": kind, "groups": groups, **delays})
    if spot:
        study["fault"].append({"kind": "spot", "per_hour": 3, **rng.maybe(0.5, termination_handler=True)})


def draw_services(rng, study, has_gpus):
    for name, kind, probability in ("web", "deployment", 0.85), ("api", "deployment", 0.3), ("db", "statefulset", 0.35):
        if not rng.chance(probability):
            continue
        own = {"labelSelector": {"matchLabels": {"app": name}}}
        apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [own | {"topologyKey": HOST}]}}
        spread = own | {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule"}
        part = {"name": name, "requests": rng.requests(), "replicas": rng.pick(0, 1, 2, 2, 3, 3, 4, 4, 6, 8)}
        part |= rng.maybe(0.6, startup=rng.pick(10, 45)) | rng.maybe(0.25, priority=rng.pick(10, 100))
        spec = rng.pick({"affinity": apart}, {"topologySpreadConstraints": [spread]})
        part |= rng.maybe(0.2, labels={"app": name}, spec=spec)
        part |= rng.maybe(0.55, load={"cpu": rng.pick(1, 3, 6), **rng.maybe(0.6, swing=0.7, period=1200)})
        part |= rng.maybe(0.15, limits=dict(part["requests"])) | rng.maybe(0.15, usage={"memory": 1.1, "spread": 0.3})
        part["requests"] |= rng.maybe(0.3 * has_gpus, gpu="500m")
        study[kind].append(part)
        if rng.chance(0.45):
            bounds = {"min_replicas": rng.pick(1, 2), "max_replicas": rng.pick(4, 10)}
            study["autoscaler"].append(
                {"kind": rng.pick("horizontal", "horizontal", "threshold"), "deployment": name, **bounds}
            )
        if kind == "deployment" and rng.chance(0.17):
            study["autoscaler"].append(
                {"kind": "vertical", "deployment": name, "update_mode": rng.pick("recreate", "in-place")}
            )
        for at in sorted({rng.moment() for _ in range(rng.pick(0, 0, 0, 1, 1, 2))}):
            change = rng.pick(
                {"restart": True},
                {"startup": 30},
                {"replicas": rng.randrange(7)},
                {"requests": {"cpu": "200m", "memory": "256Mi"}},
            )
            if kind == "deployment":
                change |= rng.pick({}, {}, {"max_surge": 1, "max_unavailable": 0}, {"strategy": "Recreate"})
            study["update"].append({"workload": name, "at": at, **change})
        if rng.chance(0.3):
            study["budget"].append(
                {"name": name, "workload": name, **rng.pick({"max_unavailable": 1}, {"min_available": 2})}
            )
        if rng.chance(0.2) and not any("startup" in update for update in study["update"]):  # k8slab refuses both.
            liveness = {"liveness": {"initial_delay_seconds": 45}}
            probes = rng.pick(liveness, {"readiness": {}}, liveness | {"readiness": {}})
            study.setdefault("health", {"probes": {}})["probes"][name] = probes
    if rng.chance(0.2):
        study["daemonset"].append({"name": "agent", "requests": {"cpu": "100m", "memory": "128Mi"}})
    if rng.chance(0.15):
        study["autoscaler"].append(
            {"kind": "descheduler", "period": 120, **rng.maybe(0.5, strategies=["RemoveDuplicates"])}
        )


def draw_batch(rng, study, has_gpus):
    if rng.chance(0.3) or not services(study):
        job = {"name": "etl", "requests": rng.requests(), "at": rng.moment(), "durations": rng.pick(60, 200)}
        job |= {"completions": rng.randint(1, 5), "parallelism": rng.randint(1, 3)}
        study["job"].append(job | rng.maybe(0.2, backoff_limit=1) | rng.maybe(0.2, startup=10))
    if rng.chance(0.25):
        times = {"arrivals": {"kind": "poisson", "every": 80}, "lifetimes": {"kind": "exponential", "mean": 200}}
        study["stream"].append({"name": "batch", "pods": {"requests": rng.requests()}, **times})
    if rng.chance(0.4):
        has_gangs, has_priorities = rng.chance(0.5), rng.chance(0.4)
        for number in range(rng.randint(1, 8)):
            count = rng.pick(1, 2, 3) if has_gangs else 1
            row = {"pod": f"t{number}", "count": count, "cpu": rng.pick(1, 2, 3), "memory": "1Gi"}
            row |= {"submit_s": rng.moment(), "duration_s": rng.pick(30, 120, 400)}
            row |= {"priority": rng.pick(0, 50) * has_priorities, **rng.maybe(count > 1, gang=f"g{number}")}
            study["pods"].append(row | rng.maybe(has_gpus, gpu=rng.pick("300m", "1", "2")))
    if (study["pods"] or study["job"] or study["stream"]) and rng.chance(0.45):
        study["queue"] = rng.pick("fcfs", "sjf", "easy", "drf", *TRACKING_QUEUES)
        study |= rng.maybe(0.3, checkpoints={"interval": 60, "restart_cost": rng.pick(0, 10)})


def draw_trouble(rng, study):
    nodes = list(cluster_of(study).names)
    events = []
    for _ in range(rng.pick(0, 0, 1, 1, 2) if nodes else 0):
        target = {"node": rng.choice(nodes)} if rng.chance(0.75) else {"label": ZONE, "value": "a"}
        effect = rng.pick(*["down"] * 5, "partition", "not_ready", "silent", "delete")
        if effect == "partition" and ("checkpoints" in study or study.get("queue") in TRACKING_QUEUES):
            effect = "silent"  # k8slab refuses that combination.
        length = {} if effect == "delete" else {"duration": rng.pick(20, 120, 420, 600, "never")}
        events.append({**target, "at": rng.moment(), "effect": effect, **length})
    if events:
        study["fault"].append({"kind": "list", "events": events})
    for kind, more in (
        ("node", {"repair": 300}),
        ("zone", {"repair": 300}),
        ("pod-crash", {}),
        ("pod-hang", {"duration": 200}),
    ):
        if rng.chance(0.09):
            is_steady = "repair" in more and study["seed"] % 4 == 0
            study["fault"].append({"kind": kind, "mtbf": 1800, **more, **({"steady_state": True} if is_steady else {})})
    for node in rng.sample(nodes, min(len(nodes), rng.pick(0, 0, 0, 1, 2))):
        at = rng.moment()
        study["drain"].append({"node": node, "at": at, **rng.maybe(0.6, uncordon=rng.pick(60, 420))})
    if rng.chance(0.15):
        study["namespace"].append({"quotas": [{"hard": rng.pick({"requests.cpu": rng.pick(4, 8)}, {"pods": 8})}]})
    if rng.chance(0.15):
        loss = {"at": rng.moment(), "duration": rng.pick(30, 240), "members": rng.pick(1, 2, 2)}
        study["store"] = rng.maybe(0.7, losses=[loss])


def draw_sizes_and_prices(rng, study):
    if not has_partition(study) and rng.chance(0.25):  # k8slab refuses elastic jobs with a partition.
        for row in study["pods"]:
            row |= rng.maybe(0.6, min_pods=1, max_pods=row["count"] + rng.pick(0, 1, 2))
    if of_kind(study, "spot") and rng.chance(0.6):
        study["spot_prices"] = [
            {"time": at, "instance_type": "m8", "price_per_hour": rng.pick(0.05, 0.15, 0.5)}
            for at in sorted({0, rng.moment(), 600 + rng.moment()})
        ]


def draw_overcommit(rng, study):
    study["usage"] = "workloads"
    for machine in types_of(study):
        machine |= {"cpu_overcommit": rng.pick(1, 1.5, 2, 4), **rng.maybe(0.5, memory_overcommit=rng.pick(1.25, 2))}


def draw_large(rng, seed):
    """A year of 10,000 replicas in a few events. Sums of nanoseconds over its pods exceed int64."""
    day = 86_400
    machine = {"name": "big", "resources": {"cpu": "1000000m", "memory": "4Ti", "pods": 1000}, "price_per_hour": 40}
    groups = [
        {"name": zone, "zone": zone, "instance_type": machine, "initial": rng.pick(10, 11), "max_size": 11}
        for zone in "ab"
    ]
    web = {"name": "web", "requests": {"cpu": "1", "memory": "4Gi"}, "replicas": 10_000}
    web |= rng.maybe(0.5, load={"cpu": 8000}) | rng.maybe(0.5, startup=45)
    # One zone holds all replicas, because pending pods would be tried again every few minutes.
    web |= rng.maybe(0.6, tolerations=["node.kubernetes.io/unreachable:NoExecute"])
    outage = {"label": ZONE, "value": "a", "at": day * rng.randrange(1, 100), "duration": day * rng.pick(30, 200)}
    fault = {"kind": "list", "events": [outage | {"effect": rng.pick("down", "down", "partition")}]}
    return {"seed": seed, "until": 365 * day, "cluster": {"groups": groups}, "deployment": [web], "fault": [fault]}


def draw_static(rng):
    has_gpus, has_priorities = rng.chance(0.35), rng.chance(0.3)
    nodes = [
        {"node": f"n{n}", "cpu": rng.pick(2, 4, 8), "memory": rng.pick("4Gi", "16Gi"), "zone": rng.pick("a", "b")}
        | {"pods": rng.pick(4, 110, 110), "state": rng.pick(*["ready"] * 6, "cordoned", "not_ready")}
        | {"taints": rng.pick("", "", "", "team=x:NoSchedule"), **rng.maybe(has_gpus, gpu=rng.pick(0, 2, 4))}
        for n in range(rng.randint(1, 6))
    ]
    pods = [
        {"pod": f"p{n}", "cpu": rng.pick("0", "500m", "1", "3"), "memory": rng.pick("0", "1Gi", "1Gi", "6Gi")}
        | {"namespace": rng.pick("a", "b"), "priority": rng.pick(0, 10) * has_priorities}
        | {
            "tolerations": rng.pick("", "", "team=x:NoSchedule"),
            **rng.maybe(has_gpus, gpu=rng.pick("0", "400m", "1", "2")),
        }
        for n in range(rng.pick(1, 5, 15, 30))
    ]
    policies = rng.sample([*POLICIES, "kube-default", *["fgd", "least-stranded"] * has_gpus], 3)
    return {"seed": rng.randrange(100), "nodes": nodes, "pods": pods, "policies": list(dict.fromkeys(policies))}
