"""The entries of Kueue's log that belong to the history of one job."""

from types import SimpleNamespace

from k8slab.domain.kueue.scheduler import EventKind
from k8slab.experiments.explain.pod_history import _kueue_events


def event(time_ns, kind, job=0, reason="", preemptor=None):
    workload = SimpleNamespace(number=job, queue=SimpleNamespace(name="team"))
    return SimpleNamespace(
        time_ns=time_ns, kind=kind, workload=workload, reason=reason, preemptor=preemptor, flavors=()
    )


def test_history_has_the_applied_admissions_and_evictions_of_the_job():
    other_kind = next(kind for kind in EventKind if kind not in (EventKind.ADMIT, EventKind.EVICT))
    log = [
        event(1, EventKind.ADMIT),
        event(2, EventKind.ADMIT, job=1),
        event(3, EventKind.EVICT, reason="InClusterQueue", preemptor=SimpleNamespace(number=1)),
        event(4, EventKind.EVICT),
        event(5, other_kind, reason="Other"),
        event(6, EventKind.EVICT, reason="PodsReadyTimeout"),
        event(7, EventKind.ADMIT),
    ]
    parts = SimpleNamespace(kueue=SimpleNamespace(kueue=SimpleNamespace(log=log), applied=6))
    run = SimpleNamespace(world=SimpleNamespace(parts=parts), kueue_outcomes=SimpleNamespace(names=["a", "b"]))
    admitted, *others = _kueue_events(SimpleNamespace(run=run, job_of=lambda pod: 0), 0)
    assert (admitted[0], admitted[1].partition(" in flavor")[0]) == (1, "Kueue admitted it to team")
    assert others == [(3, "Kueue preempted it for job b (InClusterQueue)"), (6, "Kueue evicted it (PodsReadyTimeout)")]
