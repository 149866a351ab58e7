"""Running episodes of the Gymnasium environments."""

import gymnasium
import numpy as np

import k8slab.envs  # noqa: F401


def make(name, **arguments):
    return gymnasium.make(f"k8slab/{name}-v0", **arguments).unwrapped


def play(env, seed, agent=None):
    """Run an episode with an agent, by default the baseline. Return the observations, rewards and infos."""
    steps, (observation, _), is_over = [], env.reset(seed=seed), False
    while not is_over:
        assert observation in env.observation_space
        action = env.baseline_action() if agent is None else agent(observation, env.action_masks())
        observation, reward, terminated, truncated, info = env.step(action)
        steps.append((observation, reward, info))
        is_over = terminated or truncated
    return tuple(zip(*steps, strict=True))


def erratic(observation, mask):
    """An agent whose valid action depends on every value of the observation."""
    arrays = [observation[key] for key in sorted(observation)] if isinstance(observation, dict) else [observation]
    rng = np.random.default_rng(np.concatenate([array.astype(np.float32).ravel() for array in arrays]).view(np.uint32))
    return rng.choice(np.flatnonzero(mask))
