"""The contract of ObjectSourcePort and ObjectWriterPort, for every adapter.

Parametrize a test over `CHECKS` and call each check with a source, a writer and a namespace that holds no pods. The
bodies are valid Kubernetes objects, so that the same checks run against an API server.
"""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from k8slab.domain.ports.object_store import Bind, Create, Delete, ObjectKey, Update, VersionConflict


def pod(key, **labels):
    metadata = {"name": key.name, "namespace": key.namespace, "labels": labels}
    spec = {"schedulerName": "none", "containers": [{"name": "main", "image": "pause"}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def stored(source, key):
    return next((found for found in source.list(key.kind).objects if found.key == key), None)


def create(writer, namespace, name):
    key = ObjectKey("Pod", namespace, name)
    (version,) = writer.write([Create(key, pod(key, step="created"))])
    return key, version


def relabel(source, key, version, step):
    body = stored(source, key).body
    return Update(key, version, {**body, "metadata": {**body["metadata"], "labels": {"step": step}}})


def watch_until(source, since, is_last):
    """Return the events up to the first for which `is_last` is true, resuming the watch as often as needed."""
    events, deadline = [], time.monotonic() + 60
    while time.monotonic() < deadline:
        for event in source.watch("Pod", since, 1):
            since = event.version
            if event.type != "bookmark":
                events.append(event)
                if is_last(event):
                    return events
    pytest.fail(f"the expected event did not arrive; got {events}")


def check_created_object_is_listed_with_its_version(source, writer, namespace):
    key, version = create(writer, namespace, "listed")
    found = stored(source, key)
    assert (found.version, found.body["metadata"]["labels"]) == (version, {"step": "created"})
    assert key not in [other.key for other in source.list("Node").objects]
    with pytest.raises(VersionConflict):
        create(writer, namespace, "listed")


def check_update_and_delete_need_the_current_version(source, writer, namespace):
    key, first = create(writer, namespace, "versioned")
    (second,) = writer.write([relabel(source, key, first, "updated")])
    assert second != first
    for outdated in (relabel(source, key, first, "lost"), Delete(key, first), Bind(key, first, "node-1")):
        with pytest.raises(VersionConflict):
            writer.write([outdated])
    assert stored(source, key).body["metadata"]["labels"] == {"step": "updated"}
    late_update = relabel(source, key, second, "late")
    assert list(writer.write([Delete(key, second)])) == [None]
    assert stored(source, key) is None
    for of_deleted in (late_update, Delete(key, second), Bind(key, second, "node-1")):
        with pytest.raises(VersionConflict):
            writer.write([of_deleted])


def check_recreated_object_has_a_new_version(source, writer, namespace):
    key, first = create(writer, namespace, "recreated")
    writer.write([Delete(key, first)])
    assert create(writer, namespace, "recreated")[1] != first


def check_only_one_of_several_concurrent_binds_succeeds(source, writer, namespace):
    key, version = create(writer, namespace, "contested")

    def bind(node):
        try:
            writer.write([Bind(key, version, node)])
        except VersionConflict:
            return None
        return node

    with ThreadPoolExecutor(4) as pool:
        (winner,) = filter(None, pool.map(bind, ["node-1", "node-2", "node-3", "node-4"]))
    bound = stored(source, key)
    assert bound.body["spec"]["nodeName"] == winner
    with pytest.raises(VersionConflict):
        writer.write([Bind(key, bound.version, "node-5")])


def check_watch_reports_changes_after_a_listing(source, writer, namespace):
    create(writer, namespace, "earlier")
    since = source.list("Pod").version
    key, version = create(writer, namespace, "watched")
    (saved,) = watch_until(source, since, lambda event: event.object.key == key)
    assert (saved.type, saved.object.version) == ("saved", version)
    writer.write([Delete(key, version)])
    later = watch_until(source, saved.version, lambda event: event.type == "deleted")
    assert {event.object.key for event in later} == {key}
    assert version not in [event.object.version for event in later if event.type == "saved"]


def check_quiet_watch_ends(source, writer, namespace):
    create(writer, namespace, "quiet")
    assert {event.type for event in source.watch("Pod", source.list("Pod").version, 0.1)} <= {"bookmark"}


def check_failed_batch_is_atomic_or_stops_at_the_failure(source, writer, namespace):
    existing, _ = create(writer, namespace, "existing")
    before, after = (ObjectKey("Pod", namespace, name) for name in ("before", "after"))
    with pytest.raises(VersionConflict):
        writer.write([Create(key, pod(key)) for key in (before, existing, after)])
    assert (stored(source, before) is None) == writer.atomic
    assert stored(source, after) is None


CHECKS = [check for name, check in list(globals().items()) if name.startswith("check_")]
