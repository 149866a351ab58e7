"""Gymnasium environments. Importing this module registers them; docs/guides/environments.md describes them.

    import gymnasium
    import k8slab.envs

    env = gymnasium.make("k8slab/Placement-v0")

They need the extra `envs`. For other processes, as in `SubprocVecEnv`, use the id "k8slab.envs:k8slab/Placement-v0".
"""

from importlib.util import find_spec
from typing import Any

lazy from gymnasium import register

from k8slab._lazy import lazy_exports
from k8slab.extras import require

__all__, _find, __dir__ = lazy_exports(__name__)
# Without the extra, the module has no names, so that tools which import every module of the package still work.
if not find_spec("gymnasium"):
    __all__.clear()


def __getattr__(name: str) -> Any:
    if name.endswith("Env"):
        require("gymnasium", "envs", f"k8slab.envs.{name}")
    return _find(name)


def _register() -> None:
    vector = f"{__name__}:PlacementVectorEnv"
    register("k8slab/Placement-v0", f"{__name__}:PlacementEnv", vector_entry_point=vector)
    register("k8slab/JobQueue-v0", f"{__name__}:JobQueueEnv")
    register("k8slab/Autoscaling-v0", f"{__name__}:AutoscalingEnv")


if __all__:
    _register()
