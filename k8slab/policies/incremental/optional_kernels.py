"""Decide whether a run waits for a kernel that calls Python, which cannot be interpreted."""

from typing import Any

from k8slab.kernels._numba.tiers import is_worth_calling
from k8slab.policies.engine.callback import SAVING_S
from k8slab.policies.incremental.scan_cache import SHORT_RUN


class OptionalKernels:
    """Decides whether a run uses a kernel. After a refusal, it asks again when the run has grown by SHORT_RUN.

    is_used : the decision, which holds until the index is built again and may need other machine code
    """

    is_used = False
    _refused_size = 0

    @property
    def is_refused(self) -> bool:
        """Whether the latest answer of `accepts` was no."""
        return self._refused_size > 0 and not self.is_used

    def is_due(self, size: int) -> bool:
        """Return whether to prepare the arguments for `accepts`."""
        return self.is_used or size > self._refused_size + SHORT_RUN

    def accepts(self, size: int, kernel: Any, arguments: tuple[Any, ...]) -> bool:
        """Return whether to make a call. This may wait for the compiler."""
        if not self.is_used:
            self.is_used = is_worth_calling(kernel, arguments, SAVING_S * (size - self._refused_size))
            self._refused_size = self._refused_size if self.is_used else size
        return self.is_used
