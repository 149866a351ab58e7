"""`k8slab/Placement-v0`, as a single environment and as a vector environment."""

from collections.abc import Sequence
from typing import Any, Final

import numpy as np
from gymnasium import spaces
from gymnasium.utils import seeding
from gymnasium.vector import AutoresetMode, VectorEnv
from gymnasium.vector.utils import batch_space

from k8slab.domain.arrays import Ints, Mask
from k8slab.errors import InputError, StateConflict
from k8slab.experiments.environments.contract import (
    NOT_RUNNING,
    Agent,
    Environment,
    Reward,
    check_render_mode,
    checked_action,
    checked_function,
    episode_seed,
    unit_box,
)
from k8slab.experiments.environments.placement_episodes import Episodes, new_episodes
from k8slab.experiments.environments.placement_task import PlacementTask
from k8slab.policies import PolicyLike
from k8slab.validation import check_integer
lazy from k8slab.datasets import Cluster, Workload
lazy from k8slab.experiments.scheduling.placement import Placement
lazy from k8slab.policies import Policy

# The step limit of an episode that is never truncated.
_NO_LIMIT: Final = 2**62


class PlacementEnv(Environment):
    """An agent chooses the node of each pod, as the scores of a policy do in `schedule`.

    docs/reference/environments.md describes the observations and the default reward.

    Parameters
    ----------
    cluster : Cluster, optional
        The nodes, including any pods that already run on them. By default, 100 nodes of openb.
    workload : Workload, optional
        The pods of an episode. By default, pods of openb that request all GPUs of those nodes.
    policy : str, Policy or plugin, default "kube-default"
        Supplies the filters, the preemption and the choice of GPU devices. Its scores give `baseline_action`.
    order : {"shuffled", "given", "decreasing"}, default "shuffled"
        Whether each seed shuffles the arrival order, as in `compare`.
    reward : callable, optional
        Takes the observation and the info after a step, and returns the reward.
    render_mode : None
        The environment renders nothing.

    Attributes
    ----------
    cluster, workload : Cluster, Workload
        The inputs.
    resources : tuple of str
        The resources along the first axis of the observations.

    Notes
    -----
    The idle GPUs of a node are divided by the most GPUs of any node. After the last pod, the request is zero and the
    mask is all ones. The info has the workload row of the ``pod``, and its ``node`` or -1. Without preemption, the
    return is the percentage of the dominant resource that the episode allocated.

    The pods of a gang arrive together. The step that completes its minimum count earns the reward of all these pods.
    They are withdrawn as soon as the gang can no longer reach that count.

    A copy of the environment continues its episode independently.
    """

    def __init__(
        self,
        cluster: Cluster | None = None,
        workload: Workload | None = None,
        *,
        policy: PolicyLike = "kube-default",
        order: str = "shuffled",
        reward: Reward | None = None,
        render_mode: None = None,
    ) -> None:
        task = PlacementTask(cluster, workload, policy, order)
        super().__init__(len(task.cluster), reward, render_mode)
        self.cluster = task.cluster
        self.workload = task.workload
        self.resources = task.observer.resources
        # `Episodes` holds a batch of episodes. This environment has a batch of one, which has the index 0.
        self._episodes = new_episodes(task, 1)
        self.observation_space = _observation_space(self._episodes)
        self._action = np.zeros(1, dtype=np.int64)
        self._is_running = False

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Any, dict[str, Any]]:
        """Start an episode. Its info has the `seed` for which `compare` makes the same run."""
        super().reset(seed=seed)
        seed = episode_seed(seed, self.np_random, options)
        self._episodes.reset(0, seed)
        self._is_running = True
        return self._observe(), {"seed": seed}

    def step(self, action: Any) -> tuple[Any, float, bool, bool, dict[str, Any]]:
        """Bind the pod to a node. If the node is masked, the pod stays unscheduled."""
        if not self._is_running:
            raise StateConflict(NOT_RUNNING)
        episodes = self._episodes
        self._action[0] = checked_action(action, self._actions)
        episodes.step(self._action)
        pod = episodes.pods.item()
        node = episodes.nodes.item()
        observation = self._observe()
        # An action is invalid if there was a pod and it got no node.
        info = {"pod": pod, "node": node, "invalid_action": node < 0 <= pod}
        reward = episodes.reward(0) if self._reward is None else float(self._reward(observation, info))
        self._is_running = episodes.position.item() < episodes.length
        return observation, reward, not self._is_running, False, info

    def _observe(self) -> dict[str, Any]:
        return {key: value[0].copy() for key, value in self._episodes.observations.items()}

    def action_masks(self) -> Mask:
        """Return the nodes that pass the filters for the current pod, bool[N]."""
        return np.asarray(self._episodes.observations["action_mask"][0] > 0)

    def baseline_action(self) -> int:
        """Return the node that `policy` chooses. Following it gives the result of `schedule`."""
        return self._episodes.baseline_action(0)

    def result(self) -> Placement:
        """Return the finished episode as a placement, with its metrics and plots."""
        return self._episodes.result(0)

    def as_policy(self, agent: Agent, name: str = "agent") -> Policy:
        """Return a policy for `schedule`, `compare`, `sweep` and `Simulation` in which an agent chooses the nodes.

        Parameters
        ----------
        agent : callable
            Takes an observation and the action mask, and returns a node that is not masked.
        name : str, default "agent"
            The name in frames and plots.

        Returns
        -------
        Policy

        Notes
        -----
        The policy raises `PluginError` if the agent chooses a masked node. On another cluster, the agent observes this
        environment's resources at this environment's scale.
        """
        return self._episodes.task.agent_policy(agent, name)


class PlacementVectorEnv(VectorEnv[Any, Any, Any]):
    """Copies of `PlacementEnv` that step in one call. The step after the end of an episode starts the next one.

    Parameters
    ----------
    num_envs : int
        The number of copies. After ``reset(seed=s)``, copy k has the episodes of a single environment with seed s + k.
    cluster, workload, policy, order, reward, render_mode
        As for `PlacementEnv`. A custom reward is called once for each copy.
    max_episode_steps : int, optional
        The number of steps after which an episode is truncated, as by Gymnasium's `TimeLimit`.

    Notes
    -----
    ``reset(options={"reset_mask": mask})`` resets only some copies.
    """

    metadata = {"autoreset_mode": AutoresetMode.NEXT_STEP}  # noqa: RUF012

    def __init__(
        self,
        num_envs: int,
        cluster: Cluster | None = None,
        workload: Workload | None = None,
        *,
        policy: PolicyLike = "kube-default",
        order: str = "shuffled",
        reward: Reward | None = None,
        render_mode: None = None,
        max_episode_steps: int | None = None,
    ) -> None:
        check_render_mode(render_mode)
        self.num_envs = check_integer(num_envs, "num_envs", 1)
        self._max_steps = _NO_LIMIT
        if max_episode_steps is not None and max_episode_steps != -1:  # -1 is no limit in gymnasium.make
            self._max_steps = check_integer(max_episode_steps, "max_episode_steps", 1)
        task = PlacementTask(cluster, workload, policy, order)
        self.cluster = task.cluster
        self.workload = task.workload
        self.resources = task.observer.resources
        self._episodes = new_episodes(task, self.num_envs)
        self._reward = None if reward is None else checked_function(reward, "reward")
        self.single_observation_space = _observation_space(self._episodes)
        self.single_action_space = spaces.Discrete(len(task.cluster))
        self.observation_space = batch_space(self.single_observation_space, self.num_envs)
        self.action_space = batch_space(self.single_action_space, self.num_envs)
        # By copy: the generator of its episodes' seeds, which the first `reset` creates; the steps of its current
        # episode; and whether that episode has ended, so that the next step starts a new one.
        self._rngs: dict[int, np.random.Generator] = {}
        self._steps = np.zeros(self.num_envs, dtype=np.int64)
        self._has_ended = np.zeros(self.num_envs, dtype=np.bool_)

    def __setstate__(self, attributes: dict[str, Any]) -> None:
        # A pickle of release 0.2.0 has no step limit, and a list of generators.
        vars(self).update({"_max_steps": _NO_LIMIT, "_steps": np.zeros(attributes["num_envs"], np.int64)} | attributes)
        if isinstance(attributes["_rngs"], list):
            self._rngs = dict(enumerate(attributes["_rngs"]))

    def reset(
        self, *, seed: int | Sequence[int | None] | None = None, options: dict[str, Any] | None = None
    ) -> tuple[Any, dict[str, Any]]:
        """Start an episode in each copy, or in the copies that ``options={"reset_mask": bool[K]}`` selects.

        `seed` may also list the seed of each copy.
        """
        count = self.num_envs
        # With a single seed, copy k gets seed + k.
        seeds = list(seed) if isinstance(seed, Sequence) else [None if seed is None else seed + k for k in range(count)]
        if len(seeds) != count:
            raise InputError(f"got {len(seeds)} seeds; expected one for each of the {count} copies")
        options = dict(options or {})
        selected = self._checked_reset_mask(options.pop("reset_mask", None))
        used = np.zeros(count, dtype=np.int64)
        for k in np.flatnonzero(selected).tolist():
            keeps_generator = seeds[k] is None and k in self._rngs
            rng = self._rngs[k] if keeps_generator else seeding.np_random(seeds[k])[0]
            used[k] = episode_seed(seeds[k], rng, options)
            self._start_episode(k, used.item(k))
            self._rngs[k] = rng
        return self._observe(), {"seed": used, "_seed": selected}

    def _checked_reset_mask(self, mask: Any) -> Mask:
        if mask is None:
            return np.ones(self.num_envs, dtype=np.bool_)
        selected = np.array(mask)
        if selected.shape != (self.num_envs,) or selected.dtype != np.bool_ or not selected.any():
            raise InputError(
                f"reset_mask is {mask!r}; expected {self.num_envs} booleans, of which one or more are True"
            )
        if not self._rngs and not selected.all():
            raise StateConflict("the first reset must start every copy; call reset() without reset_mask")
        return selected

    def _start_episode(self, k: int, seed: int) -> None:
        self._episodes.reset(k, seed)
        self._steps[k] = 0
        self._has_ended[k] = False

    def step(self, actions: Any) -> tuple[Any, Any, Any, Any, dict[str, Any]]:
        """Bind the pod of each copy to a node. If the node is masked, the pod stays unscheduled."""
        if not self._rngs:
            raise StateConflict(NOT_RUNNING)
        episodes = self._episodes
        stepped = ~self._has_ended
        episodes.step(self._checked(actions))
        self._steps += 1
        for k in self._has_ended.nonzero()[0].tolist():
            # A truncated episode has placed one more pod, which does not count.
            episodes.pods[k] = episodes.nodes[k] = -1
            self._start_episode(k, episode_seed(None, self._rngs[k], None))
        pods = episodes.pods.copy()
        nodes = episodes.nodes.copy()
        observation = self._observe()
        info = {"pod": pods, "node": nodes, "invalid_action": (nodes < 0) & (pods >= 0)}
        rewards = episodes.rewards()
        if self._reward is not None:
            for k in stepped.nonzero()[0].tolist():
                single_observation = {key: value[k] for key, value in observation.items()}
                rewards[k] = self._reward(single_observation, {key: value.item(k) for key, value in info.items()})
        terminated = (episodes.position == episodes.length) & stepped
        truncated = self._steps >= self._max_steps
        self._has_ended = terminated | truncated
        # In Gymnasium's vector info, "_KEY" marks the copies that have a value for KEY.
        info |= {"_pod": stepped, "_node": stepped, "_invalid_action": stepped}
        return observation, rewards, terminated, truncated, info

    def _checked(self, actions: Any) -> Ints:
        given = np.asarray(actions)
        nodes = len(self.cluster)
        if given.shape == (self.num_envs,) and given.dtype.kind in "iu":
            rows = given.astype(np.int64)
            # Viewed as unsigned, a negative action is very large, so one comparison checks both bounds.
            if rows.view(np.uint64).max() < nodes:
                return rows
        raise InputError(f"expected {self.num_envs} integer actions from 0 to {nodes - 1}, but got {given!r}")

    def _observe(self) -> dict[str, Any]:
        return {key: value.copy() for key, value in self._episodes.observations.items()}

    def action_masks(self) -> Mask:
        """Return the nodes that pass the filters for the current pod of each copy, bool[K, N]."""
        return np.asarray(self._episodes.observations["action_mask"] > 0)


def _observation_space(episodes: Episodes) -> spaces.Dict:
    shapes = {key: value.shape[1:] for key, value in episodes.observations.items()}
    mask = spaces.MultiBinary(shapes.pop("action_mask")[0])
    return spaces.Dict({"action_mask": mask, **{key: unit_box(*shape) for key, shape in shapes.items()}})
