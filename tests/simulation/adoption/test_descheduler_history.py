"""The ages and restarts that the descheduler reads from the pods of a dump."""

from k8slab.domain.disruption.descheduler_policy import CREATED_AGO, EARLIER_INIT_RESTARTS, EARLIER_RESTARTS
from k8slab.simulation.adoption.descheduler import _seconds_ago, history_labels
from tests.support.kubernetes.parsed import api_object, dump_of


def test_age_is_in_whole_seconds_and_never_negative():
    assert _seconds_ago(10**9, 3_900_000_000) == 2
    assert _seconds_ago(5 * 10**9, 0) == _seconds_ago(None, 10**10) == _seconds_ago(0, None) == 0


def test_restarts_add_up_over_the_containers():
    status = {
        "startTime": "2026-01-01T00:01:00Z",
        "containerStatuses": [{"restartCount": 2}, {"restartCount": 3}, {}],
        "initContainerStatuses": [{"restartCount": 1}],
    }
    dump = dump_of(api_object("Pod", metadata={"creationTimestamp": "2026-01-01T00:00:00Z"}, status=status))
    expected = {CREATED_AGO: "60", EARLIER_RESTARTS: "5", EARLIER_INIT_RESTARTS: "1"}
    assert history_labels(dump, dump.of("Pod")) == {"default/x": expected}
