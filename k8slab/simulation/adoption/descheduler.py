"""Take a dump's descheduler, and the history of its pods that the descheduler's strategies read."""

from collections.abc import Iterable

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.disruption.descheduler_policy import (
    CREATED_AGO,
    EARLIER_INIT_RESTARTS,
    EARLIER_RESTARTS,
    LIFETIME,
    STARTED_AGO,
)
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError
from k8slab.limits import MAX_INT32
from k8slab.simulation.disruption.descheduler_policy import read_policy, report_left_out
from k8slab.simulation.disruption.descheduling import Descheduler


def adopt_descheduler(dump: Dump) -> list[Descheduler]:
    """Return the descheduler that runs the dump's policy, if it has one, and report what is left out."""
    if dump.descheduler_policy is None:
        return []
    found = dump.descheduler_policy
    try:
        policy = read_policy(found.content, found.origin)
    except InputError as error:
        if not found.is_live:
            raise
        dump.report.add("descheduler-setting", f"the whole policy of the dump ({error})")
        return []
    report_left_out(policy, dump.report)
    reads_ages = any(strategy.name == LIFETIME or strategy.protections.min_age_ns for strategy in policy.strategies)
    if reads_ages and dump.snapshot_ns is None:
        dump.report.add("descheduler-time")
    with collected_warnings():  # The dump's report has them.
        return [Descheduler(policy=found.content)]


def history_labels(dump: Dump, pods: Iterable[ApiObject]) -> dict[str, dict[str, str]]:
    """Return, by pod name, the labels with each pod's ages and restarts at the time of the dump."""
    now_ns = dump.taken_ns
    labels = {}
    for pod in pods:
        numbers = {
            CREATED_AGO: _seconds_ago(pod.metadata.timestamp_ns("creationTimestamp"), now_ns),
            STARTED_AGO: _seconds_ago(pod.status.timestamp_ns("startTime"), now_ns),
            EARLIER_RESTARTS: _restarts(pod, "containerStatuses"),
            EARLIER_INIT_RESTARTS: _restarts(pod, "initContainerStatuses"),
        }
        labels[pod.full_name] = {key: str(number) for key, number in numbers.items() if number}
    return labels


def _seconds_ago(time_ns: int | None, now_ns: int | None) -> int:
    return 0 if time_ns is None or now_ns is None else max(now_ns - time_ns, 0) // SECOND_NS


def _restarts(pod: ApiObject, key: str) -> int:
    return sum(status.integer("restartCount", 0, MAX_INT32, 0) for status in pod.status.items(key))
