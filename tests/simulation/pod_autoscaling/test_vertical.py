"""What the vertical autoscaler learns from kills, and how it sizes pods with several containers."""

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputWarning
from k8slab.simulation import DaemonSet, Deployment, LimitRange, Namespace, VerticalAutoscaler, WorkloadUpdate
from tests.support.simulation.measured_usage import MIB, container, deployment, node
from tests.support.simulation.overcommit import by_container, nodes

pytestmark = pytest.mark.filterwarnings("ignore:.*(its samples end after|is assumed, not measured)")
# The targets for 200m and 300Mi, and the share of one of two containers in the minimum.
MAIN, SMALL = [247, 380_258_472], [12, 125 * MIB]
USAGE = {"main": ("200m", "300Mi"), "proxy": ("3m", "20Mi")}


def targets(run):
    last = run.frames.recommendations.groupby("container").last()
    return dict(zip(last.index, last[["target_cpu_milli", "target_memory_bytes"]].to_numpy().tolist(), strict=True))


def newest_requests(run):
    return run.frames.pods[["cpu_milli", "memory_bytes"]].iloc[-1].tolist()


def kills(run):
    return run.frames.healing.query("reason == 'OOMKilled'")


def from_dump(containers, usage, mode="recreate", init=()):
    objects = deployment("web", ("ash", "ash"), containers)
    for item in objects:
        item["spec"].get("template", item)["spec"]["initContainers"] = list(init)
    simulation = k8slab.Simulation.from_kubernetes([node(), *objects], usage=usage)
    return simulation.replaced(autoscalers=[VerticalAutoscaler("shop/web", mode)])


@pytest.mark.long
def test_kills_before_the_first_sample_end_a_crash_loop():
    web = Deployment("web", {"cpu": "250m", "memory": "512Mi"}, replicas=2, limits={"memory": "512Mi"})
    usage = pd.DataFrame({"workload": ["web"], "cpu": "200m", "memory": "700Mi"})
    run = k8slab.Simulation(nodes(2), web, autoscalers=[VerticalAutoscaler("web")], usage=usage).run(200)
    assert run.frames.right_sizing[["time_ns", "cpu_milli"]].iloc[0].tolist() == [60e9, 25]
    assert kills(run)["time_ns"].max() == 75e9


@pytest.mark.long
@pytest.mark.parametrize(("request_", "target_mib"), [("1280Mi", 5834), ("4Gi", 1181)])
def test_eviction_above_the_request_counts_as_a_kill_at_that_usage(request_, target_mib):
    agent = DaemonSet("agent", {"memory": "1Gi"}, priority=2_000_001_000)
    rows = [("agent", 0, "5Gi"), ("web", 0, "1Gi"), ("web", 90, "4Gi")]
    usage = pd.DataFrame(rows, columns=["workload", "age", "memory"])
    parts = [Deployment("web", {"memory": request_}), agent]
    run = k8slab.Simulation(nodes(), parts, autoscalers=[VerticalAutoscaler("web", "off")], usage=usage).run(121)
    assert run.metrics["memory_evictions"][0] == 1
    assert targets(run)[""][1] // MIB == target_mib


@pytest.mark.long
def test_eviction_raises_only_the_containers_above_their_requests():
    containers = [container("main", {"memory": "1Gi"}), container("proxy", {"memory": "1Gi"})]
    rows = [("main", 0, "300Mi"), ("proxy", 0, "20Mi"), ("main", 90, "40Gi"), ("proxy", 90, "900Mi")]
    usage = pd.DataFrame(rows, columns=["container", "age", "memory"]).assign(workload="shop/web")
    simulation = from_dump(containers, usage, "off").replaced(updates=[WorkloadUpdate("shop/web", at=95, replicas=0)])
    found = targets(simulation.run(181))
    assert found["main"][1] > 1.2 * 40 * 1024 * MIB
    assert found["proxy"][1] == 1_102_117_711  # 900Mi and the margin, without the 20 % of a kill


@pytest.mark.long
@pytest.mark.parametrize("mode", ["recreate", "in-place"])
def test_each_container_gets_its_own_target_and_share_of_the_minimum(mode):
    web = Deployment("web", {"cpu": "300m", "memory": "320Mi"}, replicas=2)
    run = k8slab.Simulation(nodes(), web, autoscalers=[VerticalAutoscaler("web", mode)], usage=by_container(USAGE)).run(
        181
    )
    assert targets(run) == {"main": MAIN, "proxy": SMALL}
    assert newest_requests(run) == [MAIN[0] + SMALL[0], MAIN[1] + SMALL[1]]
    assert len(run.frames.right_sizing) == 2


@pytest.mark.long
def test_allowed_range_applies_to_each_container():
    web = Deployment("web", {"cpu": "300m", "memory": "320Mi"})
    sizer = VerticalAutoscaler("web", "off", {"cpu": "50m"}, {"cpu": "100m"})
    run = k8slab.Simulation(nodes(), web, autoscalers=[sizer], usage=by_container(USAGE)).run(61)
    assert run.frames.recommendations[["target_cpu_milli", "uncapped_cpu_milli"]].to_numpy().tolist() == [
        [100, 247],
        [50, 12],
    ]


@pytest.mark.long
def test_sum_of_the_containers_stays_within_a_limit_range():
    web = Deployment("web", {"cpu": "100m", "memory": "320Mi"}, replicas=2)
    namespace = Namespace(name="default", limits=[LimitRange(max={"cpu": "110m"}, default={"cpu": "100m"})])
    usage = by_container({"main": ("50m", "300Mi"), "proxy": ("50m", "20Mi")})
    sizer = VerticalAutoscaler("web", "in-place")
    run = k8slab.Simulation(nodes(), web, autoscalers=[sizer], usage=usage, namespaces=[namespace]).run(121)
    assert [cpu for cpu, _ in targets(run).values()] == [63, 63]
    assert newest_requests(run)[0] == 110


@pytest.mark.long
def test_one_container_outside_its_bounds_updates_the_pod():
    """The sums of the requests equal those of the targets."""
    swapped = [
        container(name, {"cpu": f"{cpu}m", "memory": memory})
        for name, (cpu, memory) in (("main", SMALL), ("proxy", MAIN))
    ]
    assert len(from_dump(swapped, by_container(USAGE, "shop/web")).run(301).frames.right_sizing) == 2


@pytest.mark.long
@pytest.mark.parametrize("mode", ["recreate", pytest.param("in-place", marks=pytest.mark.long)])
def test_kill_raises_the_request_and_the_limit_of_its_container_only(mode):
    main = container("main", {"cpu": "247m", "memory": "4Gi"}, {"memory": "4Gi"})
    proxy = container("proxy", {"cpu": "12m", "memory": "100Mi"}, {"memory": "100Mi"})
    rows = [("main", 0, "300Mi"), ("proxy", 0, "20Mi"), ("main", 70, "300Mi"), ("proxy", 70, "150Mi")]
    usage = pd.DataFrame(rows, columns=["container", "time", "memory"]).assign(workload="shop/web")
    run = from_dump([main, proxy], usage, mode).run(421)
    assert kills(run)["detail"].str.startswith("container proxy").all()
    assert 0 < kills(run)["time_ns"].max() < 240e9
    assert targets(run)["main"][1] == MAIN[1]
    assert targets(run)["proxy"][1] > 200 * MIB
    assert run.pod_usage(60).query("start_s == 360")["memory_used_bytes"].tolist() == [450 * MIB] * 2


def test_init_containers_keep_their_requests():
    sidecar = container("proxy", {"cpu": "100m", "memory": "64Mi"}) | {"restartPolicy": "Always"}
    migration = container("migrate", {"cpu": "2", "memory": "1Mi"})
    main = container("main", {"cpu": "10m", "memory": "1Gi"})
    run = from_dump([main], by_container(USAGE, "shop/web"), init=[sidecar, migration]).run(61)
    assert targets(run) == {"main": MAIN}
    assert newest_requests(run) == [2100, MAIN[1] + 64 * MIB]


@pytest.mark.parametrize(
    ("usage", "message"),
    [
        (
            pd.DataFrame({"workload": ["shop/web"], "memory": "1Gi"}),
            "as one container, although they have several: shop/web",
        ),
        (by_container({"main": USAGE["main"]}, "shop/web"), "1 container without usage: proxy in shop/web"),
    ],
)
def test_containers_without_their_own_usage_give_a_warning(usage, message):
    with pytest.warns(InputWarning, match=message):
        from_dump([container("main"), container("proxy")], usage, "off").run(61)
