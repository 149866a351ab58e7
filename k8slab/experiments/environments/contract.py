"""What the environments share: the forms of agents and rewards, episode seeds, and the validation of actions."""

import operator
from collections.abc import Callable
from typing import Any, Final

import gymnasium
import numpy as np
from gymnasium import spaces

from k8slab.domain.arrays import Mask
from k8slab.errors import InputError, PluginError
from k8slab.validation import check_seed

# Takes an observation and the mask of the valid actions, and returns an action.
Agent = Callable[[Any, Mask], Any]
# Takes the observation and the info after a step.
Reward = Callable[[Any, dict[str, Any]], float]
# The seeds that an environment draws start here, so that training never sees the small seeds of an evaluation.
FIRST_DRAWN_SEED: Final = 2**31
NOT_RUNNING: Final = "no episode is running; call reset()"


def episode_seed(seed: int | None, rng: np.random.Generator, options: dict[str, Any] | None) -> int:
    """Return the seed that was passed to `reset`, or else draw one."""
    if options:
        raise InputError(f"reset takes no options, but got {sorted(options)}")
    return int(rng.integers(FIRST_DRAWN_SEED, 2 * FIRST_DRAWN_SEED)) if seed is None else check_seed(seed)


def checked_action(action: Any, count: int) -> int:
    """Return an action as an int. Raises InputError if it is outside the action space."""
    try:
        number = operator.index(action)
    except TypeError:
        number = -1
    if not 0 <= number < count:
        raise InputError(f"action is {action!r}; expected an integer from 0 to {count - 1}")
    return number


def checked_function[Function](function: Function, name: str) -> Function:
    """Return an agent or a reward. Raises InputError unless it is callable."""
    if not callable(function):
        signature = "(observation, info)" if name == "reward" else "(observation, mask)"
        raise InputError(f"{name} has type {type(function).__name__}; expected a function of {signature}")
    return function


def check_render_mode(render_mode: object) -> None:
    """Raise TypeError for any mode, so that Stable-Baselines3 retries without it."""
    if render_mode is not None:
        raise TypeError(f"render_mode={render_mode!r} is not supported; plot the result() of an episode instead")


def ask(agent: Agent, observation: Any, mask: Mask) -> int:
    """Return an agent's action. Raises PluginError if the agent fails."""
    try:
        return checked_action(agent(observation, mask.copy()), len(mask))
    except Exception as error:
        raise PluginError(f"the agent failed: {type(error).__name__}: {error}") from error


def unit_box(*shape: int, low: float = 0.0) -> spaces.Box:
    """Return the space of float32 arrays with values from `low` to 1."""
    return spaces.Box(low, 1.0, shape, np.float32)


class Environment(gymnasium.Env[Any, Any]):
    """An environment with discrete actions that renders nothing."""

    def __init__(self, actions: int, reward: Reward | None, render_mode: None) -> None:
        check_render_mode(render_mode)
        self.action_space = spaces.Discrete(actions)
        self._actions = actions
        self._reward = None if reward is None else checked_function(reward, "reward")
