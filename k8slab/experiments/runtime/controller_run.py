"""The result of a simulation that has custom controllers."""

from __future__ import annotations

from typing import Any

from k8slab.experiments.runtime.run import Run


class ControllerRun(Run):
    """A `Run` that also holds its custom controllers. The parameters are those of `Run`."""

    @property
    def controllers(self) -> dict[str, Any]:
        """This run's copies of the custom controllers by name, in their final state."""
        return dict(self._world.controllers)
