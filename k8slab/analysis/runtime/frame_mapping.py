"""The mapping of a run's frames, and the user's copies of them."""

from collections.abc import Callable, Iterator
from functools import cached_property
from typing import Any, cast

lazy import pandas as pd

from k8slab._results import NotSaved, separate_copy
from k8slab._suggestions import SuggestsKeys
from k8slab.analysis.jobs.outcomes import JobOutcomes
from k8slab.analysis.runtime.reporter import Frames
from k8slab.analysis.runtime.result_names import (
    CORE_FRAMES,
    DISPLACED,
    RESERVED_FRAMES,
)
from k8slab.errors import UnknownName
lazy from k8slab.analysis.jobs.job_frames import jobs_frame, segments_frame
lazy from k8slab.analysis.jobs.share_curves import ShareCurves, share_curves


class RunFrames(SuggestsKeys["pd.DataFrame"]):
    """The frames of a run, accessible by key or as attributes. Each is built on first access.

    `k8slab.analysis.describe("run_" + name)` documents the columns of a built-in frame. Custom reporters add more.

    Attributes
    ----------
    pods, nodes : pandas.DataFrame
        One row per pod or node, over the whole run. `pods` has the time of a pod's first binding, but its last node.
    pod_intervals : pandas.DataFrame
        One row per stay of a pod on a node, with the cause of its end. Use it to see what ran where, and when.
    jobs : pandas.DataFrame
        One row per job, with its wait, completion time and bounded slowdown. Every run has it, but it is listed and
        saved only if the run has gangs or a queue policy.
    job_segments : pandas.DataFrame
        One row per interval in which a job held a constant set of pods. Every run has it, but it is listed and saved
        only if the run tracks the progress of jobs.
    workflows : pandas.DataFrame
        One row per submitted workflow, with its completion time. Only for runs with workflows.
    utilization : pandas.DataFrame
        Cluster utilization over time.
    autoscaling : pandas.DataFrame
        The metrics that each pod autoscaler observed over time.
    events, scaling, node_scaling, disruptions, right_sizing, descheduling, healing, health, faults : pandas.DataFrame
        The event tables of the controllers.
    node_groups : pandas.DataFrame
        The size and cost of each node group over time.
    rollouts : pandas.DataFrame
        One row per rollout, with its state and its lowest number of ready replicas.
    descheduled : pandas.DataFrame
        One row per pod that the descheduler evicted, with the node of its replacement.
    node_intervals : pandas.DataFrame
        One row per node of a node group: launch, join and removal times, and cost.
    availability : pandas.DataFrame
        The ready and serving pods of each workload over time.
    detectors : pandas.DataFrame
        One row per failure detector: precision, recall, delay and the cost of false positives.
    detections : pandas.DataFrame
        One row per node outage and detector.
    recoveries : pandas.DataFrame
        One row per time that failures took a workload below its desired replicas. It is also `run.recoveries`.
    commits : pandas.DataFrame
        One row per controller step that the store committed. Only for runs with a store.
    leaderless : pandas.DataFrame
        One row per interval in which the store had no leader. Only for runs with a store.
    start_delays : pandas.DataFrame
        One row per image, file or container that a bound pod needed. Only for runs with `start_delays`.
    end_to_end, service_calls : pandas.DataFrame
        The users' requests, and the calls of each service, in steps of 15 s. Only for runs with a `call_graph`.
    kueue_queues, kueue_jobs, kueue_events, kueue_usage : pandas.DataFrame
        The waits, admissions, preemptions and quota usage under Kueue. Only for runs with `kueue`.
    """

    # `RunRecord.built_frames` sets the next two attributes after it has created the object. A loaded run has neither.
    job_outcomes: JobOutcomes
    # Adds the frames of custom reporters. Reading a built-in frame does not run them.
    _complete: Callable[[], None] | None = None

    def __init__(self, frames: Frames) -> None:
        # By name, a frame or the function that builds it. `_built` replaces a function with its result.
        self._cache = dict(frames)

    @cached_property
    def jobs(self) -> pd.DataFrame:
        """One row per submitted job, in order of submission."""
        return jobs_frame(self.job_outcomes) if self._is_live else self._saved("jobs")

    @cached_property
    def job_segments(self) -> pd.DataFrame:
        """One row per interval in which a job held a constant set of pods."""
        return segments_frame(self.job_outcomes) if self._is_live else self._saved("job_segments")

    @cached_property
    def share_curves(self) -> ShareCurves:
        """The data of `run.plot.tenant_shares()`."""
        return share_curves(self.job_outcomes)

    @property
    def _is_live(self) -> bool:
        return "job_outcomes" in vars(self)

    def _saved(self, name: str) -> pd.DataFrame:
        if name not in self._cache:
            raise NotSaved(f"the saved result has no frame {name!r}: a run saves only the frames that it lists")
        return self._built(name)

    def __getitem__(self, name: str) -> pd.DataFrame:
        if name == "jobs":
            return self.jobs
        # A custom reporter may have taken any name but these, so the custom reporters must run first.
        if name not in CORE_FRAMES and name not in RESERVED_FRAMES and self._complete is not None:
            self._complete()
        # Listing the names runs the custom reporters, which may add the frame.
        if name not in self._cache and name not in list(self):
            raise UnknownName("frame", name, list(self))
        return self._built(name)

    def _built_in(self, name: str) -> pd.DataFrame:
        """Return a built-in frame, even if a custom reporter uses its name. It does not run the custom reporters."""
        return self._built(DISPLACED + name if DISPLACED + name in self._cache else name)

    def _built(self, name: str) -> pd.DataFrame:
        frame = self._cache[name]
        if callable(frame):
            frame = self._cache[name] = frame()
        return frame

    def __getattr__(self, name: str) -> pd.DataFrame:
        if name.startswith("_"):
            raise AttributeError(name)
        if name in self._cache or name in list(self):
            return self[name]
        if name in ("jobs", "job_segments"):  # Python also comes here if their properties raise NotSaved.
            return cast("pd.DataFrame", object.__getattribute__(self, name))
        # A VerticalPodAutoscaler of a dump only applies the recommendation in its status.
        hint = 'Pass autoscalers=[VerticalAutoscaler(WORKLOAD, "off")]. ' if name == "recommendations" else ""
        error = AttributeError if self._is_live else NotSaved
        raise error(f"the run has no frame {name!r}. {hint}Available frames: {', '.join(self)}")

    def __iter__(self) -> Iterator[str]:
        if self._complete is not None:
            self._complete()
        return iter(self._cache)

    def __contains__(self, name: object) -> bool:
        has_jobs = self._is_live or "jobs" in vars(self)
        return name in self._cache or (name == "jobs" and has_jobs) or name in list(self)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __dir__(self) -> list[str]:
        return [*super().__dir__(), *self]

    def __repr__(self) -> str:
        return f"<frames of a run: .{' .'.join(self)}>"


class FrameCopies(RunFrames):
    # The frames of a run, for the user. An edit stays in a copy, but an assignment replaces the run's frame.
    __doc__ = RunFrames.__doc__

    _source: RunFrames
    # By the `id` of an original, that frame and its copy. A name would not do, because a reporter can take it over.
    _pairs: dict[int, tuple[Any, Any]]

    def __init__(self, source: RunFrames) -> None:
        vars(self).update(_source=source, _pairs={})

    @property
    def jobs(self) -> pd.DataFrame:
        return self._copy_of(self._source.jobs)

    @property
    def job_segments(self) -> pd.DataFrame:
        return self._copy_of(self._source.job_segments)

    @property
    def share_curves(self) -> ShareCurves:
        return self._source.share_curves

    def _copy_of(self, original: Any) -> Any:
        if id(original) not in self._pairs:
            self._pairs[id(original)] = original, separate_copy(original)
        return self._pairs[id(original)][1]

    def __getitem__(self, name: str) -> pd.DataFrame:
        return self._copy_of(self._source[name])

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return self._copy_of(getattr(self._source, name))

    def __setattr__(self, name: str, value: Any) -> None:
        self.__delattr__(name)
        setattr(self._source, name, value)

    def __delattr__(self, name: str) -> None:
        self._pairs.pop(id(vars(self._source).pop(name, None)), None)

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the frames with the user's edits, and without the run."""
        names = [name for name in vars(self._source) if not name.startswith("_") and name != "job_outcomes"]
        if self._source._is_live:
            names += ["jobs", "job_segments"]  # A run has them even if it does not list them.
        return type(self._source), (dict(self),), {name: getattr(self, name) for name in names}

    def __iter__(self) -> Iterator[str]:
        return iter(self._source)

    def __contains__(self, name: object) -> bool:
        return name in self._source
