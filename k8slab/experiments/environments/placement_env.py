"""`k8slab/Placement-v0`, as a single environment and as a vector environment."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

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
    checked_action,
    checked_function,
    episode_seed,
    unit_box,
)
from k8slab.experiments.environments.placement_episodes import Episodes, new_episodes
from k8slab.experiments.environments.placement_task import PlacementTask
from k8slab.validation import check_integer

if TYPE_CHECKING:
    from k8slab.datasets import Cluster, Workload
    from k8slab.experiments.scheduling.placement import Placement
    from k8slab.policies import Policy


class PlacementEnv(Environment):
    """An agent chooses the node of each pod, as the scores of a policy do in `schedule`.

    docs/guides/environments.md describes the observations and the default reward.

    Parameters
    ----------
    cluster : Cluster, optional
        The nodes, including any pods that already run on them. By default, 100 nodes of openb.
    workload : Workload, optional
        The pods of an episode. By default, pods of openb that request all GPUs of those nodes.
    policy : str or Policy, default "kube-default"
        Supplies the filters, the preemption and the choice of GPU devices. Its scores give `baseline_action`.
    order : {"shuffled", "given"}, default "shuffled"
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
    """

    def __init__(
        self,
        cluster: Cluster | None = None,
        workload: Workload | None = None,
        *,
        policy: str | Policy = "kube-default",
        order: str = "shuffled",
        reward: Reward | None = None,
        render_mode: None = None,
    ) -> None:
        task = PlacementTask(cluster, workload, policy, order)
        super().__init__(len(task.cluster), reward, render_mode)
        self.cluster, self.workload, self.resources = task.cluster, task.workload, task.observer.resources
        self._episodes = new_episodes(task, 1)
        self.observation_space = _observation_space(self._episodes)
        self._action = np.zeros(1, dtype=np.int64)
        self._is_running = False

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Any, dict[str, Any]]:
        """Start an episode. Its info has the `seed` for which `compare` makes the same run."""
        super().reset(seed=seed)
        self._episodes.reset(0, seed := episode_seed(seed, self.np_random, options))
        self._is_running = True
        return self._observe(), {"seed": seed}

    def step(self, action: Any) -> tuple[Any, float, bool, bool, dict[str, Any]]:
        """Bind the pod to a node. If the node is masked, the pod stays unscheduled."""
        if not self._is_running:
            raise StateConflict(NOT_RUNNING)
        episodes = self._episodes
        self._action[0] = checked_action(action, self._actions)
        episodes.step(self._action)
        pod, node, observation = episodes.pods.item(), episodes.nodes.item(), self._observe()
        info = {"pod": pod, "node": node, "invalid_action": node < 0 <= pod}
        if self._reward is None:
            reward = episodes.task.gain.item(pod) if node >= 0 else 0.0
        else:
            reward = float(self._reward(observation, info))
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
        """
        return self._episodes.task.agent_policy(agent, name)


class PlacementVectorEnv(VectorEnv[Any, Any, Any]):
    """Copies of `PlacementEnv` that step in one call. The step after the end of an episode starts the next one.

    Parameters
    ----------
    num_envs : int
        The number of copies. After ``reset(seed=s)``, copy k has the episodes of a single environment with seed s + k.
    cluster, workload, policy, order, reward
        As for `PlacementEnv`. A custom reward is called once for each copy.
    """

    metadata = {"autoreset_mode": AutoresetMode.NEXT_STEP}  # noqa: RUF012

    def __init__(
        self,
        num_envs: int,
        cluster: Cluster | None = None,
        workload: Workload | None = None,
        *,
        policy: str | Policy = "kube-default",
        order: str = "shuffled",
        reward: Reward | None = None,
    ) -> None:
        self.num_envs = check_integer(num_envs, "num_envs", 1)
        task = PlacementTask(cluster, workload, policy, order)
        self.cluster, self.workload, self.resources = task.cluster, task.workload, task.observer.resources
        self._episodes = new_episodes(task, self.num_envs)
        self._reward = None if reward is None else checked_function(reward, "reward")
        self.single_observation_space = _observation_space(self._episodes)
        self.single_action_space = spaces.Discrete(len(task.cluster))
        self.observation_space = batch_space(self.single_observation_space, self.num_envs)
        self.action_space = batch_space(self.single_action_space, self.num_envs)
        self._rngs: list[np.random.Generator] = []
        self._has_ended = np.zeros(self.num_envs, dtype=np.bool_)

    def reset(
        self, *, seed: int | Sequence[int | None] | None = None, options: dict[str, Any] | None = None
    ) -> tuple[Any, dict[str, Any]]:
        """Start an episode in each copy. `seed` may also list the seed of each."""
        count = self.num_envs
        seeds = list(seed) if isinstance(seed, Sequence) else [None if seed is None else seed + k for k in range(count)]
        if len(seeds) != count:
            raise InputError(f"got {len(seeds)} seeds; expected one for each of the {count} copies")
        old = self._rngs
        self._rngs = [old[k] if old and own is None else seeding.np_random(own)[0] for k, own in enumerate(seeds)]
        used = [episode_seed(own, rng, options) for own, rng in zip(seeds, self._rngs, strict=True)]
        for k, own in enumerate(used):
            self._episodes.reset(k, own)
        self._has_ended[:] = False
        return self._observe(), {"seed": np.array(used), "_seed": np.ones(count, dtype=np.bool_)}

    def step(self, actions: Any) -> tuple[Any, Any, Any, Any, dict[str, Any]]:
        """Bind the pod of each copy to a node. If the node is masked, the pod stays unscheduled."""
        if not self._rngs:
            raise StateConflict(NOT_RUNNING)
        episodes, stepped = self._episodes, ~self._has_ended
        episodes.step(self._checked(actions))
        for k in self._has_ended.nonzero()[0].tolist():
            episodes.reset(k, episode_seed(None, self._rngs[k], None))
        pods, nodes, observation = episodes.pods.copy(), episodes.nodes.copy(), self._observe()
        info = {"pod": pods, "node": nodes, "invalid_action": (nodes < 0) & (pods >= 0)}
        rewards = episodes.task.gain[pods] * (nodes >= 0)
        if self._reward is not None:
            for k in stepped.nonzero()[0].tolist():
                own = {key: value[k] for key, value in observation.items()}
                rewards[k] = self._reward(own, {key: value.item(k) for key, value in info.items()})
        self._has_ended = (episodes.position == episodes.length) & stepped
        info |= {"_pod": stepped, "_node": stepped, "_invalid_action": stepped}
        return observation, rewards, self._has_ended.copy(), np.zeros(self.num_envs, dtype=np.bool_), info

    def _checked(self, actions: Any) -> Ints:
        given, nodes = np.asarray(actions), len(self.cluster)
        if given.shape == (self.num_envs,) and given.dtype.kind in "iu":
            rows = given.astype(np.int64)
            if rows.view(np.uint64).max() < nodes:
                return rows
        raise InputError(f"expected {self.num_envs} integer actions from 0 to {nodes - 1}, but got {given!r}")

    def _observe(self) -> dict[str, Any]:
        # The allocatable amounts never change, so all observations share them.
        arrays = self._episodes.observations
        return {key: value if key == "allocatable" else value.copy() for key, value in arrays.items()}

    def action_masks(self) -> Mask:
        """Return the nodes that pass the filters for the current pod of each copy, bool[K, N]."""
        return np.asarray(self._episodes.observations["action_mask"] > 0)


def _observation_space(episodes: Episodes) -> spaces.Dict:
    shapes = {key: value.shape[1:] for key, value in episodes.observations.items()}
    mask = spaces.MultiBinary(shapes.pop("action_mask")[0])
    return spaces.Dict({"action_mask": mask, **{key: unit_box(*shape) for key, shape in shapes.items()}})
