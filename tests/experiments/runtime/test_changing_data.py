"""A run follows the data that a plugin or a queue order reads, or warns once. Any other warning fails a test."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.application.scheduling.pod_scheduler import PodScheduler
from k8slab.errors import InputWarning, PluginError, StateConflict

pytestmark = [pytest.mark.long, pytest.mark.compiled]

CLUSTER = k8slab.Cluster.from_frame({"node": list("ab"), "cpu": 64, "memory": "256Gi", "label:rack": list("ab")})
SHAPE = k8slab.Workload.from_frame({"pod": ["p"], "cpu": 1, "memory": "1Gi"})
STREAM = sim.PodStream("batch", SHAPE, sim.Poisson("5s"), sim.Exponential("30s"))
FIRST_FIT = k8slab.policy("first-fit")
RACK = k8slab.label("rack")


def controller(change, **attributes):
    """Return a controller that calls `change(True)` from 20m to before 40m, and `change(False)` at other times."""

    def reconcile(self, cluster, actions):
        change(1200 <= cluster.time_s < 2400)

    return type("Editor", (), {"period": "10m", "reconcile": reconcile, **attributes})()


def avoiding(kind, rack="a", base=FIRST_FIT):
    """Return a policy, and a function that makes it avoid a rack or stop doing so."""
    blocked = set()

    def healthy(rack, feasible):
        feasible[:] = [item not in blocked for item in rack]

    def uncached(rack, free, feasible):
        healthy(rack, feasible)

    def change(is_blocked):
        (blocked.add if is_blocked else blocked.discard)(rack)

    if kind == "score":
        return base.with_score(k8slab.score_plugin(lambda rack, score: healthy(rack, score), rack=RACK)), change
    return base.with_filter(k8slab.filter_plugin(healthy if kind == "filter" else uncached, rack=RACK)), change


def thirds(run):
    """Return the nodes of the pods that arrived in each 20 minutes."""
    pods = run.frames.pods.dropna(subset="node")
    return ["".join(sorted(set(nodes))) for _, nodes in pods.groupby(pods["arrived_s"] // 1200)["node"]]


def node_group(rack):
    return sim.NodeGroup(
        name="more",
        max_size=5,
        instance_type=sim.InstanceType(name="m", resources={"cpu": 8, "memory": "32Gi"}, price_per_hour=1),
        labels={"rack": rack},
    )


@pytest.mark.parametrize("kind", ["filter", "score"])
@pytest.mark.parametrize("queue", ["kubernetes", "easy", "srtf"])
def test_array_plugin_follows_a_controller(kind, queue):
    policy, change = avoiding(kind)
    run = k8slab.Simulation(CLUSTER, STREAM, policy=policy, queue=queue, controllers=[controller(change)]).run("1h")
    assert thirds(run) == ["a", "b", "a"]


def test_array_plugin_follows_a_frame_between_steps():
    prices = pd.DataFrame({"cents": [10, 20]}, index=list("ab"))

    @k8slab.score_plugin(rack=RACK)
    def cheapest(rack, score):
        score[:] = -prices.loc[rack, "cents"]

    run = k8slab.Simulation(CLUSTER, STREAM, policy=cheapest).start("1h")
    for cents in (20, 5, 20):
        prices.loc["b", "cents"] = cents
        run.advance("20m")
    assert thirds(run.finish()) == ["a", "b", "a"]


def test_array_plugin_follows_a_condition_and_a_progress_callback():
    policy, change = avoiding("filter")
    run = k8slab.Simulation(CLUSTER, STREAM, policy=policy).start("1h")
    run.advance_until(lambda view: change(view.time_s == 1200), every="20m")
    assert thirds(run.finish()) == ["a", "b", "a"]
    ticking = k8slab.Simulation(CLUSTER, STREAM, policy=policy, controllers=[controller(bool)])
    assert thirds(ticking.run("1h", progress=lambda at_ns: change(at_ns >= 1200e9))) == ["a", "b", "b"]


def test_sampling_keeps_its_search_position():
    names = [f"n{number}" for number in range(330)]
    cluster = k8slab.Cluster.from_frame({"node": names, "cpu": 4, "memory": "8Gi", "label:rack": list("abc") * 110})

    def nodes(kind):
        policy, change = avoiding(kind, base=k8slab.policy("kube-default").sampled())
        run = k8slab.Simulation(cluster, STREAM, policy=policy, controllers=[controller(change)]).run("1h")
        return run.frames.pods["node"].tolist()

    assert nodes("filter") == nodes("uncached")


def test_preemption_follows_a_filter():
    policy, change = avoiding("filter", base=k8slab.policy("kube-default"))
    low = sim.Deployment("low", {"cpu": 8}, replicas=16)
    high = sim.Deployment("high", {"cpu": 8}, replicas=0, priority=10)
    run = k8slab.Simulation(CLUSTER, [low, high], policy=policy).start("1h")
    change(True)
    run.actions.scale("high", 8)
    run.advance("20m")
    change(False)
    run.actions.scale("high", 10)
    pods = run.finish().frames.pods
    assert pods[pods["pod"].str.startswith("high")]["node"].tolist() == [*"b" * 8, *"aa"]


def test_waiting_job_starts_when_its_node_is_unblocked():
    policy, change = avoiding("filter")
    jobs = k8slab.Workload.from_frame(
        {"pod": list("xy"), "cpu": 64, "memory": "1Gi", "arrival_s": 1300, "duration_s": 9000}
    )
    run = k8slab.Simulation(CLUSTER, jobs, policy=policy, queue="easy", controllers=[controller(change)]).run("4h")
    assert run.frames.jobs["start_s"].tolist() == [1300, 2400]


@pytest.mark.parametrize(
    "scaler",
    [
        sim.ClusterAutoscaler(groups=[node_group("c")]),
        sim.Karpenter(
            node_pools=[sim.NodePool(name="more", labels={"rack": "c"})], catalogue=sim.InstanceCatalogue.example()
        ),
    ],
)
def test_node_autoscaler_adds_a_node_once_a_filter_allows_it(scaler):
    policy, change = avoiding("filter", "c")
    pods = k8slab.Workload.from_frame({"pod": list("xyz"), "cpu": [64, 64, 1], "memory": "1Gi", "arrival_s": 1300})
    run = k8slab.Simulation(CLUSTER, pods, policy=policy, autoscalers=[scaler], controllers=[controller(change)])
    assert 2400 < run.run("1h").frames.pods["bound_s"].iloc[2] < 2700


@pytest.mark.parametrize("kind", ["filter", "score", "uncached"])
def test_array_plugins_follow_beside_a_node_autoscaler(kind):
    policy, change = avoiding(kind)
    scalers = [sim.ClusterAutoscaler(groups=[node_group("c")])]
    inputs = k8slab.Simulation(CLUSTER, STREAM, policy=policy, autoscalers=scalers, controllers=[controller(change)])
    assert thirds(inputs.run("1h")) == ["a", "b", "a"]


def test_own_log_and_added_nodes_give_no_warning():
    log = []

    @k8slab.filter_plugin(rack=RACK)
    def only_new(rack, feasible):
        log.append(len(rack))
        feasible[:] = rack == "c"

    scalers = [sim.ClusterAutoscaler(groups=[node_group("c")])]
    inputs = k8slab.Simulation(CLUSTER, STREAM, policy=only_new, autoscalers=scalers, controllers=[controller(bool)])
    for run in (inputs.run("1h"), inputs.start("1h").advance("5m").finish()):
        assert run.frames.pods["node"].iloc[0].startswith("more")


def test_filter_follows_a_change_within_a_time_step():
    policy, change = avoiding("filter")
    queue = k8slab.QueuePolicy(lambda job: change(True) or job.submit_s)
    jobs = k8slab.Workload.from_frame({"pod": list("xy"), "cpu": 64, "memory": "1Gi", "duration_s": 60})
    pods = k8slab.Simulation(CLUSTER, jobs, policy=policy, queue=queue).run("1h").frames.pods
    assert pods[["node", "bound_s"]].to_numpy().tolist() == [["b", 0], ["b", 60]]


def test_filter_beside_a_node_autoscaler_follows_an_edited_frame():
    racks = pd.DataFrame({"is_open": True}, index=list("abc"))

    @k8slab.filter_plugin(rack=RACK)
    def open_racks(rack, feasible):
        feasible[:] = racks.loc[rack, "is_open"]

    def change(is_closed):
        racks.loc["a", "is_open"] = not is_closed

    scalers = [sim.ClusterAutoscaler(groups=[node_group("c")])]
    inputs = k8slab.Simulation(CLUSTER, STREAM, policy=FIRST_FIT.with_filter(open_racks), autoscalers=scalers)
    assert thirds(inputs.replaced(controllers=[controller(change)]).run("1h")) == ["a", "b", "a"]


def test_data_that_breaks_a_plugin_raises_its_error():
    prices = {"a": 1, "b": 2}

    @k8slab.score_plugin(rack=RACK)
    def cheapest(rack, score):
        score[:] = [-prices[item] for item in rack]

    with pytest.raises(PluginError, match="plugin 'cheapest' failed: KeyError"):
        k8slab.Simulation(CLUSTER, STREAM, policy=cheapest, controllers=[controller(lambda _: prices.clear())]).run()


@pytest.mark.parametrize(("index", "until"), [(1, "1h"), (1999, "30m")], ids=["restored", "far"])
def test_change_for_a_per_node_plugin_is_refused_in_each_run(index, until):
    carbon = np.zeros(2000)
    greenest = k8slab.node_score(lambda node, pod: -carbon[int(node.pod_count)])

    def change(value):
        carbon[index] = value

    for _ in range(2):
        change(0)
        with pytest.raises(StateConflict, match="carbon"):
            k8slab.Simulation(CLUSTER, STREAM, policy=greenest, controllers=[controller(change)]).run(until)
    change(0)
    k8slab.Simulation(CLUSTER, STREAM, policy=greenest, controllers=[controller(bool)]).run(until)


def starts(weights, later):
    """Return the order in which six jobs start, if the weight of their length becomes `later` while the second runs."""
    table = pd.DataFrame({"job": list("uvwxyz"), "submit": range(6), "duration": [1190, 60, 50, 40, 30, 20], "cpu": 4})
    pool, jobs = k8slab.datasets.load_trace(table.assign(gpus=4)).pool(gpus=4)
    log = []

    def order(job):
        log.append(1)
        order.calls += 1
        return weights["length"] * job.estimate_s

    order.calls = 0

    def change(is_later):
        weights["length"] = later if is_later else 1

    run = k8slab.Simulation(pool, jobs, queue=k8slab.QueuePolicy(order), controllers=[controller(change)]).run("30m")
    return "".join(run.frames.jobs.sort_values("start_s")["job"])


def test_queue_order_follows_a_dict():
    assert starts({"length": 1}, later=-1) == "uzvwxy"
    assert starts({"length": 1}, later=1) == "uzyxwv"


def test_change_of_a_series_for_a_queue_order_is_refused():
    assert starts(pd.Series({"length": 1}), later=1) == "uzyxwv"
    with pytest.raises(StateConflict, match="weights"):
        starts(pd.Series({"length": 1}), later=-1)


def test_orchestrator_follows_a_filter():
    policy, change = avoiding("filter")
    orchestrator = k8slab.KubernetesOrchestrator(cluster=CLUSTER, policy=policy)
    scheduler = PodScheduler(orchestrator.pods, orchestrator.nodes, policy=policy, numpy_decisions=0)
    pods = [k8slab.Pod(name, name, "default", "", k8slab.PodPhase.PENDING, "nginx") for name in "uvwxyz"]
    for pod in pods:
        change(pod.pod_id in "wx")
        scheduler.schedule_pod(pod)
    assert "".join(pod.node_id for pod in pods) == "aabbaa"


# -- Gymnasium ----------------------------------------------------------------------------

PODS = k8slab.Workload.from_frame({"pod": list("xyz"), "cpu": 1, "memory": "1Gi"})


@pytest.fixture
def envs():
    pytest.importorskip("gymnasium")
    import k8slab.envs

    return k8slab.envs


def test_placement_mask_follows_a_filter(envs):
    policy, change = avoiding("filter")
    env = envs.PlacementEnv(CLUSTER, PODS, policy=policy)
    change(True)
    assert env.reset(seed=0)[0]["action_mask"].tolist() == [0, 1]
    change(False)
    assert env.step(1)[0]["action_mask"].tolist() == [1, 1]


def test_placement_episode_warns_of_a_per_node_plugin(envs):
    limit = np.array([9.0])
    env = envs.PlacementEnv(CLUSTER, PODS, policy=k8slab.node_filter(lambda node, pod: node.pod_count < limit[0]))
    env.reset(seed=0)
    limit[0] = 1
    env.step(0)
    env.step(1)
    with pytest.warns(InputWarning, match="limit"):
        env.step(0)
    env.reset(seed=0)
    assert env.step(0)[0]["action_mask"].tolist() == [0, 1]


def test_autoscaling_episode_follows_a_filter(envs):
    policy, change = avoiding("filter")
    web = sim.Deployment("web", {"cpu": 1}, load=sim.Load(cpu=0.1))
    env = envs.AutoscalingEnv(CLUSTER, [web, STREAM], until="1h", policy=policy)
    info = env.reset(seed=0)[1]
    is_over = False
    while not is_over:
        change(1200 <= info["time_s"] < 2400)
        *_, is_over, info = env.step(1)
    assert thirds(env.result()) == ["a", "b", "a"]


def test_job_episode_follows_a_filter_after_the_job_that_it_has_proposed(envs):
    policy, change = avoiding("filter")
    env = envs.JobQueueEnv(CLUSTER, STREAM, until="5m", policy=policy)
    env.reset(seed=0)
    change(True)
    while not env.step(0)[3]:
        pass
    assert set(env.result().frames.pods["node"][1:]) == {"b"}


def test_edited_observation_leaves_the_environment_alone(envs):
    env = envs.PlacementVectorEnv(2, CLUSTER, PODS)
    for array in env.reset(seed=0)[0].values():
        array[:] = 0
    observation, *_, info = env.step([0, 1])
    assert observation["allocatable"].min() == 1
    assert info["node"].tolist() == [0, 1]
