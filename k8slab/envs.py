"""Gymnasium environments. Importing this module registers them; docs/guides/environments.md describes them.

    import gymnasium
    import k8slab.envs

    env = gymnasium.make("k8slab/Placement-v0")

They need the extra `envs`.
"""

from __future__ import annotations

from importlib.util import find_spec
from typing import Any

from k8slab._lazy import exported_names, lazy_dir, lazy_getattr
from k8slab.extras import require

_PACKAGE = "k8slab.experiments.environments"
_EXPORTS = {
    f"{_PACKAGE}.autoscaling_env": ["AutoscalingEnv"],
    f"{_PACKAGE}.job_queue_env": ["JobQueueEnv"],
    f"{_PACKAGE}.placement_env": ["PlacementEnv", "PlacementVectorEnv"],
}

# Without the extra, the module has no names, so that tools which import every module of the package still work.
__all__ = exported_names(_EXPORTS) if find_spec("gymnasium") else []
_find = lazy_getattr(__name__, _EXPORTS)
__dir__ = lazy_dir(__name__)


def __getattr__(name: str) -> Any:
    if name.endswith("Env"):
        require("gymnasium", "envs", f"k8slab.envs.{name}")
    return _find(name)


def _register() -> None:
    from gymnasium import register

    vector = f"{__name__}:PlacementVectorEnv"
    register("k8slab/Placement-v0", f"{__name__}:PlacementEnv", vector_entry_point=vector)
    register("k8slab/JobQueue-v0", f"{__name__}:JobQueueEnv")
    register("k8slab/Autoscaling-v0", f"{__name__}:AutoscalingEnv")


if __all__:
    _register()
