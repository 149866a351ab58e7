"""The rules of plans with new requests, on generated dumps and histories."""

import copy
import random

import pytest

import k8slab
from k8slab.units import amount
from tests.support.mixed_dumps import catalogue, mixed_dump
from tests.support.simulation.measured_usage import MIB, series

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.long, pytest.mark.usefixtures("one_order")]
STEPS = 12


def containers(spec):
    return [*spec["containers"], *spec.get("initContainers", ())]


def milli(spec):
    return sum(amount("cpu", item["resources"].get("requests", {}).get("cpu", 0)) for item in containers(spec))


def app_of(pod):
    return pod["metadata"]["labels"].get("app")


def history(pods, rng, fresh, huge):
    usage = {"cpu": [], "memory": []}
    for pod in pods:
        steps = 2 if app_of(pod) == fresh else STEPS
        for item in containers(pod["spec"]):
            labels = {"namespace": "default", "pod": pod["metadata"]["name"], "container": item["name"]}
            cores = 20 if app_of(pod) == huge else rng.uniform(0.02, 0.3)
            usage["cpu"].append(series([cores] * steps, STEPS - steps, **labels))
            usage["memory"].append(series([50 * MIB] * steps, STEPS - steps, **labels))
    return usage


def with_patches(spec, name, patches):
    spec = copy.deepcopy(spec)
    by_name = {item["name"]: item for item in containers(spec)}
    for item in containers(patches.get(name, {"containers": []})):
        by_name[item["name"]]["resources"].setdefault("requests", {}).update(item["resources"]["requests"])
    return spec


@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", [0, 2, 4, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(5, 20))])
def test_plan_counts_on_its_patches_alone_and_keeps_room_for_the_history(seed):
    rng = random.Random(seed)
    dump = mixed_dump(seed)
    pods = [pod for pod in dump.of("Pod") if app_of(pod)]
    fresh, huge, killed = rng.sample(sorted(set(map(app_of, pods))), 3)
    status = {"name": "main", "lastState": {"terminated": {"reason": "OOMKilled"}}}
    rng.choice([pod for pod in pods if app_of(pod) == killed])["status"]["containerStatuses"] = [status]
    unready = rng.choice(pods)
    if seed % 4 == 0:
        unready["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    usage = history(pods, rng, fresh, huge)
    # At the peak, further pods of 1 core run. Without the workload in the dump, only their usage is known.
    peak = {f"zero-replicas-5c8d7-bcdf{number}": 1000 for number in range(rng.randint(1, 4))}
    for job in dump.of("CronJob"):
        peak["cron-job-29833440-x7k2p"] = milli(job["spec"]["jobTemplate"]["spec"]["template"]["spec"])
    usage["cpu"] += [series([1] * 3, 4, namespace="default", pod=name, container="main") for name in peak]
    cluster = k8slab.ClusterWhatIf(dump.objects, progress=False)
    replaces_nodes = seed % 3 == 2
    plan = (cluster.cheapest_nodes if replaces_nodes else cluster.consolidate)(catalogue(), requests=usage, effort=0.05)
    assert plan.ok, plan

    patches = {patch["metadata"]["name"]: patch["spec"]["template"]["spec"] for patch in plan.patches}
    assert {f"default/{name}" for name in patches} == set(plan.resized["workload"])
    assert not {fresh, huge, "operator"} & patches.keys()
    assert seed % 4 or app_of(unready) not in patches
    assert "proxy" not in str(patches)
    assert "memory" not in str(patches.get(killed))
    assert all(command in plan.commands for step in plan.resize_steps for command in step.lines())
    opening = " ".join([*plan.overview, *plan.complete_lists])
    assert all(
        f"default/{name} (" in opening for name in {fresh, huge, killed, *dump.features & {"operator", "sidecar"}}
    )
    reached = [(app_of(pod), milli(with_patches(pod["spec"], app_of(pod), patches))) for pod in pods]
    before = plan.usage[plan.usage["when"] == "before"]
    assert before["requested_cpu_milli"].sum() == sum(size for _, size in reached)
    if not replaces_nodes:
        kept = before[~before["node"].isin(plan.drainable) & before["node"].str.startswith("node")]
        needed = sum(size for name, size in reached if name not in ("agent", "gpu")) + sum(peak.values())
        assert (kept["allocatable_cpu_milli"] - dict(reached)["agent"]).sum() >= needed
