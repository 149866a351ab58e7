"""The order and the retry rules of the pending pods of a running cluster."""

from k8slab.application.cluster_scheduler.queue import PendingQueue
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports.object_store import ObjectKey, StoredObject


def pod(name, created="2026", **spec):
    return StoredObject(ObjectKey("Pod", "", name), "1", {"metadata": {"creationTimestamp": created}, "spec": spec})


def test_pods_leave_by_priority_and_then_by_age():
    queue = PendingQueue()
    for item in (pod("new", "2027"), pod("old"), pod("high", "2028", priority=1), pod("gated", schedulingGates=[{}])):
        queue.add(item, 0)
    assert [key.name for key in queue.pop(9)] == ["high", "old", "new"]
    assert queue.sizes() == (0, 0, 0, 1)


def test_unschedulable_pod_waits_for_a_change_and_its_backoff_or_for_five_minutes():
    queue, item = PendingQueue(), pod("p")

    def due_at(seconds):
        queue.flush(seconds * SECOND_NS)
        return queue.pop(1) == [item.key]

    queue.add(item, 0)
    assert due_at(0)
    queue.requeue_unschedulable(item.key, 0)
    assert [due_at(300), due_at(301)] == [False, True]
    queue.requeue_unschedulable(item.key, 301 * SECOND_NS)
    queue.cluster_changed()
    assert [due_at(302), due_at(303)] == [False, True]
