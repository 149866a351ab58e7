"""The causes of the waits of a small run, exactly."""

import math

from k8slab.analysis.explain.waits import bottlenecks_frame, moments, waits_of, with_causes


def bottlenecks(run, name=None):
    """Return the seconds of waiting, of all or of one pod, by "cause/subject/setting/also" without the empty parts."""
    diagnosis = run.diagnosis
    waits = waits_of(diagnosis, run.waiting_kind)
    if name is not None:
        waits = waits.take(diagnosis.state.pod_names.take(waits.pod).to_array() == name)
    frame = bottlenecks_frame(with_causes(diagnosis, moments(diagnosis, waits, math.inf)))
    keys = frame[["cause", "subject", "setting", "also"]].to_numpy()
    return {"/".join(filter(None, key)): wait_s for key, wait_s in zip(keys, frame["wait_s"], strict=True)}


def total_wait(run):
    """Return the seconds for which all pods were pending."""
    return run.frames.pods["pending_s"].sum()
