"""The random numbers that plugins get as `rng`.

Each call of a plugin has a stream of its own, which depends only on the seed, the pod's name, the number of its attempt
and the plugin's name. Preemption, autoscalers and explanations evaluate an attempt again, and get the same numbers.
"""

import numpy as np

from k8slab.domain.streams import Streams
from k8slab.policies.snapshot import SchedulingSnapshot


class Draws:
    """The generators of one pod's evaluation. With the default seed, those of the run to which the snapshot belongs."""

    def __init__(self, seed: int = 0) -> None:
        self.seed = seed
        self._caller = 0
        self._call = ("", "")
        self._generator: np.random.Generator | None = None
        # By plugin name and method, the ids of the plugins that have drawn. Several filters can have one name.
        self._callers: dict[tuple[str, str], list[int]] = {}

    def begin(self, plugin: object, method: str) -> None:
        """Announce a call of a plugin, which starts at the beginning of its stream."""
        self._caller = id(plugin)
        self._call = getattr(plugin, "name", ""), method
        self._generator = None

    @property
    def has_drawn(self) -> bool:
        """Whether the announced method has asked for its generator, in this call or an earlier one."""
        return self._caller in self._callers.get(self._call, ())

    def generator(self, snapshot: SchedulingSnapshot, pod: int) -> np.random.Generator:
        """Return the generator of the announced call."""
        if self._generator is None:
            if not self.has_drawn:
                self._callers.setdefault(self._call, []).append(self._caller)
            pods = snapshot.pods
            name = pods.names[pod]
            run_seed, attempt = (snapshot.seed, 0) if pods.attempt_key is None else pods.attempt_key(name)
            stream = ("plugin", *self._call, self._callers[self._call].index(self._caller), name, attempt)
            self._generator = Streams(self.seed or run_seed).generator("\0".join(map(str, stream)))
        return self._generator
