"""The progress display of `schedule`, and its response to Ctrl-C."""

import threading
from collections.abc import Callable
from contextvars import copy_context
from functools import partial

from k8slab._user_code.user_values import code_in
from k8slab.errors import Interrupted
from k8slab.experiments.execution.executor import execute
from k8slab.experiments.execution.pools import checkpoint
from k8slab.experiments.progress import in_notebook, progress_bar
from k8slab.experiments.scheduling.placement import Placement
from k8slab.policies import Policy
from k8slab.policies.node_plugins.function import NodeFunction
from k8slab.units import counted


def with_progress(
    place: Callable[..., Placement], pod_count: int, progress: bool | Callable[[int], None], *, may_use_thread: bool
) -> Placement:
    """Run a placement while its progress is reported. Raises Interrupted on Ctrl-C, with the number of pods so far.

    place          : places the pods, and calls its keyword argument `progress` with the number of attempted pods
    progress       : True for a progress bar, False for no output, or the user's function that takes that number
    may_use_thread : the result of `needs_thread`
    """
    attempted = 0

    def record_and_report(report: Callable[[int], None], count: int) -> None:
        nonlocal attempted
        attempted = count
        report(count)

    may_print = progress is not False  # This also allows the notice that a kernel is being compiled.
    shows_bar = may_print and not callable(progress)
    try:
        with progress_bar("placing pods", pod_count, show=shows_bar, announce=may_print) as bar:
            if callable(progress):
                return place(progress=partial(record_and_report, progress))
            if not may_use_thread:
                return place(progress=partial(record_and_report, bar.set_completed))
            # Another thread places the pods, and stops at a `checkpoint` after Ctrl-C. This thread draws the bar.
            task = partial(place, progress=partial(record_and_report, checkpoint))
            [(_, placement)] = execute(
                copy_context().run, [task], workers=1, tick=lambda: bar.set_completed(attempted), local="threads"
            )
            return placement
    except KeyboardInterrupt:
        raise Interrupted(f"interrupted after {attempted:,} of {counted(pod_count, 'pod')}") from None


def needs_thread(policy: Policy) -> bool:
    """Return whether to place in another thread, so that a notebook can be interrupted while a kernel compiles or runs.

    Plugins in plain Python stay in the caller's thread, where a debugger finds them.
    """
    is_in_cell = in_notebook() and threading.current_thread() is threading.main_thread()
    # A `NodeFunction` is a per-node plugin, which is compiled.
    return is_in_cell and all(isinstance(code, NodeFunction) for code in code_in(policy))
