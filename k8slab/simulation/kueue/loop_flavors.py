"""Give jobs the node labels and tolerations of their flavors inside the compiled queue loop.

The loop knows only the kinds of pods that exist when it is loaded. An admitted job therefore takes the node classes,
index columns and shape of an equal job that had the same flavors then. Python admits the first job of each variant.
"""

from collections.abc import Hashable, Mapping
from typing import NamedTuple

import numpy as np

from k8slab.application.kueue.controller import KueueController
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.kueue.quota import Flavors
from k8slab.kernels.jobs.loop_state import Loop, Placing


class Variant(NamedTuple):
    """How the loop sees a job with certain flavors: its shape, and the node class and index column of each pod."""

    shape: int
    node_classes: list[int]
    columns: list[int]


class LoopFlavors:
    """The variants of one loop.

    handled : bool[J]  the jobs that the loop can run
    loop    : the loop, with its own copy of the node classes, and only the preemptors whose shapes can wait
    """

    def __init__(self, controller: KueueController, loop: Loop, placing: Placing, handled: Mask) -> None:
        self._controller = controller
        self._columns = placing.column
        self._jobs = jobs = loop.jobs
        examples = {key: job for job, key in controller.variant_of.items() if handled[job]}
        self._variants: dict[Hashable, Variant] = {}
        for key, job in examples.items():
            pods = jobs.members[self._span(job)]
            self._variants[key] = Variant(
                jobs.shape.item(job), loop.needs.node_class[pods].tolist(), placing.column[pods].tolist()
            )
        preemptors = _preemptors_that_may_wait(controller, loop)
        self._preemptors = set(jobs.job_of[preemptors].tolist())
        self.loop = loop._replace(
            needs=loop.needs._replace(node_class=loop.needs.node_class.copy()),
            conditions=loop.conditions._replace(preemptors=preemptors),
        )

    def variants(self, admitted: Mapping[int, Flavors]) -> dict[int, Variant] | None:
        """Return the variant of each admitted job, or None if Python must admit one of them."""
        found = {}
        for job, flavors in admitted.items():
            variant = self._variants.get(self._controller.variant(job, flavors))
            # A preemptor stands for all jobs of its shape, so it must keep that.
            if variant is None or (job in self._preemptors and variant.shape != self._jobs.shape[job]):
                return None
            found[job] = variant
        return found

    def apply(self, job: int, variant: Variant, is_withdrawn: bool) -> None:
        """Change a job before it enters the queue. is_withdrawn : whether the loop has yet to take it out first"""
        state = self.loop.state
        if is_withdrawn and not state.started[job]:
            state.waiting_count[self._jobs.shape[job]] -= 1
            state.waiting_count[variant.shape] += 1
        self._jobs.shape[job] = variant.shape
        pods = self._jobs.members[self._span(job)]
        self.loop.needs.node_class[pods] = variant.node_classes
        self._columns[pods] = variant.columns

    def _span(self, job: int) -> slice:
        first = self._jobs.first.item(job)
        return slice(first, first + self._jobs.size.item(job))


def _preemptors_that_may_wait(controller: KueueController, loop: Loop) -> Ints:
    """Return the loop's preemptors, one pod for each shape, without the shapes that can never be in its queue.

    A job of Kueue enters the queue only with the shape of a variant, and never with its shape before admission.
    """
    jobs = loop.jobs
    awaiting_flavors = list(controller.jobs.queues.keys() - controller.variant_of.keys())
    queued_shapes = np.delete(jobs.shape, awaiting_flavors)
    preemptors: Ints = loop.conditions.preemptors
    preemptor_shapes = jobs.shape[jobs.job_of[preemptors]]
    return preemptors[np.isin(preemptor_shapes, queued_shapes)]
