"""`k8slab/Placement-v0` equals `schedule`, compiled or not, alone or in a vector."""

from copy import deepcopy

import gymnasium
import numpy as np
import pytest
from gymnasium.utils.env_checker import data_equivalence

import k8slab
from k8slab import Cluster, Workload
from k8slab.errors import InputError, PluginError, StateConflict
from k8slab.experiments.environments.placement_episodes import CompiledEpisodes, Episodes
from k8slab.experiments.scheduling.orders import order_pods
from k8slab.policies import gpu_policy_names
from tests.support.environments import erratic, make, play

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def gpu_inputs(seed=0, pods=40, **columns):
    rng = np.random.default_rng(seed)
    nodes = {"node": [*"abcde"], "cpu": [16, 32, 8, 16, 24], "memory": ["64Gi"] * 5, "gpu": [2, 4, 0, 1, 2]}
    nodes["taints"] = ["", "", "", "", "reserved=yes:NoSchedule" if seed % 2 else ""]
    table = {"pod": [f"p{k}" for k in range(pods)], "cpu": rng.choice([1, 2, 6], pods), "memory": ["6Gi"] * pods}
    table["gpu"] = rng.choice(["0", "200m", "300m", "600m", "1", "2"], pods)
    return Cluster.from_frame(nodes), Workload.from_frame(table | columns)


def assert_equals_schedule(cluster, workload, policy):
    env = make("Placement", cluster=cluster, workload=workload, policy=policy)
    play(env, seed=3)
    expected = k8slab.schedule(cluster, workload, policy, seed=3, order=order_pods(workload, "shuffled", 3))
    assert_same(env.result(), expected)
    play(env, 3, erratic)
    assert_same(env.result(), k8slab.schedule(cluster, workload, env.as_policy(erratic), seed=3, order=expected.order))
    return expected


def assert_same(first, second):
    assert first.node_rows.tolist() == second.node_rows.tolist()
    assert first.evictions == second.evictions
    assert np.array_equal(first.devices, second.devices)


@pytest.mark.long
@pytest.mark.parametrize("policy", [*k8slab.policy_names(), *gpu_policy_names(), "trimaran", "least-stranded"])
def test_baseline_and_agent_policy_equal_schedule(policy):
    assert 0 < assert_equals_schedule(*gpu_inputs(), policy).placed < 40


@pytest.mark.long
def test_episodes_equal_schedule_with_preemption_sampling_and_a_dump():
    assert assert_equals_schedule(*gpu_inputs(priority=[0, 0, 5, 9] * 10), "kube-default").evictions
    sampled = k8slab.policy("best-fit").sampled(20, at_least=2)
    assert assert_equals_schedule(*gpu_inputs(), sampled).starts.any()
    cluster = Cluster.from_kubernetes(k8slab.datasets.example_snapshot())
    assert_equals_schedule(cluster.without_pods(), cluster.bound.take(np.arange(60)), "kube-default")


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_compiled_episodes_match_the_reference(seed):
    cluster, workload = gpu_inputs(seed, pods=25)
    compiled = make("Placement", cluster=cluster, workload=workload)._episodes
    reference, rng = Episodes(compiled.task, 1), np.random.default_rng(seed)
    assert type(compiled) is CompiledEpisodes
    for episodes in (compiled, reference):
        episodes.reset(0, seed)
    for action in rng.integers(5, size=(26, 1)):
        states = [(item.observations, item.position, item.pods, item.nodes) for item in (compiled, reference)]
        assert data_equivalence(*states, exact=True)
        compiled.step(action)
        reference.step(action)
    assert_same(compiled.result(0), reference.result(0))


@pytest.mark.long
def test_compiled_filter_is_exact_to_the_byte():
    cluster = Cluster.from_frame({"node": [*"ab"], "cpu": [4, 4], "memory_bytes": [2**40, 2**40 + 1]})
    pods = Workload.from_frame({"pod": ["p"], "cpu": [1], "memory_bytes": [2**40 + 1]})
    assert make("Placement", cluster=cluster, workload=pods).reset(seed=0)[0]["action_mask"].tolist() == [0, 1]


@pytest.mark.long
@pytest.mark.parametrize("reward", [None, lambda observation, info: observation["free"].sum() - info["node"]])
def test_vector_environment_equals_single_environments(reward):
    cluster, workload = gpu_inputs(pods=6)
    arguments = {"cluster": cluster, "workload": workload, "reward": reward}
    native, plain = (gymnasium.make_vec("k8slab/Placement-v0", 3, mode, **arguments) for mode in (None, "sync"))
    assert type(native).__name__ == "PlacementVectorEnv"
    assert data_equivalence(native.reset(seed=7), plain.reset(seed=7), exact=True)
    for actions in np.random.default_rng(0).integers(5, size=(20, 3)):
        (*ours, info), (*theirs, expected) = native.step(actions), plain.step(actions)
        assert data_equivalence(ours, theirs, exact=True)
        assert ours[0] in native.observation_space
        assert info["_node"].tolist() == expected.get("_node", np.zeros(3, bool)).tolist()
    with pytest.raises(InputError, match="3 integer actions from 0 to 4"):
        native.step([0, -1, 0])


@pytest.mark.long
@pytest.mark.parametrize("policy", ["kube-default", "fgd-best-fit"])
def test_copy_continues_its_episode_independently(policy):
    cluster, workload = gpu_inputs()
    env = make("Placement", cluster=cluster, workload=workload, policy=policy)
    env.reset(seed=0)
    env.step(env.baseline_action())
    copied, original = ([item.step(item.baseline_action()) for _ in range(4)] for item in (deepcopy(env), env))
    assert data_equivalence(copied, original, exact=True)


@pytest.mark.long
def test_masked_node_leaves_the_pod_unscheduled():
    cluster, workload = gpu_inputs(pods=2, gpu=["1", "1"])
    env = make("Placement", cluster=cluster, workload=workload, order="given")
    env.reset(seed=0)
    assert env.action_masks().tolist() == [True, True, False, True, True]
    for action in (5, -1, 0.5):
        with pytest.raises(InputError, match="from 0 to 4"):
            env.step(action)
    assert env.step(2)[1:] == (0.0, False, False, {"pod": 0, "node": -1, "invalid_action": True})
    with pytest.raises(StateConflict, match="step to its end"):
        env.result()
    assert env.step(1)[1:3] == (pytest.approx(100 / 9), True)
    assert env.result().node_rows.tolist() == [-1, 1]
    with pytest.raises(StateConflict, match="reset"):
        env.step(1)
    with pytest.raises(PluginError, match="must apply the mask"):
        k8slab.schedule(cluster, workload, env.as_policy(lambda observation, mask: 2))


@pytest.mark.long
def test_agent_is_ranked_by_compare_and_runs_in_a_simulation():
    cluster, workload = gpu_inputs()
    env = make("Placement", cluster=cluster, workload=workload)
    policy = env.as_policy(lambda observation, mask: mask.argmax(), "lowest")
    runs = k8slab.compare(cluster, workload, [policy, "first-fit"], range(2), workers=1).frame
    ours, theirs = (runs[runs["policy"] == name]["gpu_allocated_percent"].tolist() for name in ("lowest", "first-fit"))
    assert ours == theirs
    assert sum(play(env, 1, lambda observation, mask: mask.argmax())[1]) == pytest.approx(ours[1])
    run = k8slab.Simulation(cluster, workload, policy=policy).run("1s")
    assert run.world.state.pod_node.tolist() == k8slab.schedule(cluster, workload, "first-fit").node_rows.tolist()


def test_agent_observes_gpus_that_another_cluster_names_differently():
    seen = []

    def agent(observation, mask):
        seen.append((observation["request"][-1], observation["free"][-1].tolist()))
        return mask.argmax()

    cluster, workload = gpu_inputs()
    policy = make("Placement", cluster=cluster, workload=workload).as_policy(agent)
    other = Cluster.from_frame({"node": [*"ab"], "cpu": 8, "memory": "8Gi", "nvidia.com/gpu": [4, 2]})
    k8slab.schedule(other, Workload.from_frame({"pod": ["p"], "cpu": 1, "memory": "1Gi", "nvidia.com/gpu": 1}), policy)
    assert seen == [(0.25, [1.0, 0.5])]


@pytest.mark.long
@pytest.mark.parametrize("limit", [3, 6, None])
def test_vector_environment_truncates_and_resets_some_copies_as_gymnasium_does(limit):
    arguments = {"cluster": Cluster.synthetic(2), "workload": Workload.synthetic(6), "render_mode": None}
    modes = ("vector_entry_point", "sync")
    envs = [gymnasium.make_vec("k8slab/Placement-v0", 3, mode, max_episode_steps=limit, **arguments) for mode in modes]
    with pytest.raises(StateConflict, match="first reset"):
        envs[0].reset(options={"reset_mask": np.array([True, False, True])})
    for env in envs:
        env.reset(seed=4)
    for step in range(16):
        if step in (2, 7):
            native, standard = (env.reset(options={"reset_mask": np.array([step == 2, True, False])}) for env in envs)
            assert data_equivalence(native, standard)
        native, standard = (env.step(np.array([0, 1, step % 2]))[:4] for env in envs)
        assert data_equivalence(native, standard)
    with pytest.raises(InputError, match="expected 3 booleans"):
        envs[0].reset(options={"reset_mask": np.array([0, 1, 2])})


def gang_inputs(train, **columns):
    nodes = Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi"})
    table = {"pod": ["train", "web"], "count": [train, 2], "gang": ["train", None], "cpu": 4, "memory": "1Gi"}
    return {"cluster": nodes, "workload": Workload.from_frame(table | columns), "order": "given"}


@pytest.mark.parametrize(
    ("inputs", "expected"),
    [
        (gang_inputs(6), [0, 0, 0, 0, 25, 25]),
        (gang_inputs(3), [0, 0, 75, 25]),
        (gang_inputs(6, min_count=[3, None]), [0, 0, 75, 25]),
        (gang_inputs(2, min_count=[3, None]), [25, 25]),
    ],
)
def test_gang_earns_its_reward_with_its_minimum_or_is_withdrawn(inputs, expected):
    env = make("Placement", **inputs)
    vector = gymnasium.make_vec("k8slab/Placement-v0", 2, **inputs)
    env.reset(seed=0)
    vector.reset(seed=0)
    for reward in expected:
        action = env.baseline_action()
        _, found, is_done, _, _ = env.step(action)
        assert [found, *vector.step(np.array([action] * 2))[1]] == [reward] * 3
    assert is_done
    assert_same(env.result(), k8slab.schedule(inputs["cluster"], inputs["workload"]))


def test_masked_action_costs_the_whole_gang():
    env = make("Placement", **gang_inputs(3))
    env.reset(seed=0)
    assert [env.step(0)[1] for _ in range(5)] == [0, 0, 0, 25, 25]
    assert env.result().node_rows.tolist() == [-1, -1, -1, 0, 0]


@pytest.mark.mostly_long
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("preempts", [False, True])
def test_episode_with_gangs_equals_schedule(seed, preempts):
    rng = np.random.default_rng(seed)
    gang = rng.integers(0, 14, 40)
    columns = {"gang": [f"g{number}" if number < 9 else None for number in gang], "priority": gang % 3}
    columns["min_count"] = np.where(gang < 3, 2, np.nan)
    policy = k8slab.policy("best-fit")
    policy = policy.with_post_filter(k8slab.policies.DefaultPreemption()) if preempts else policy
    assert 0 < assert_equals_schedule(*gpu_inputs(seed, **columns), policy).placed < 40
