"""Builders for parsed Kubernetes objects, for tests of the functions that read them."""

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject


def api_object(kind, name="x", *, metadata=None, status=None, previous=None, **spec):
    content = {"kind": kind, "metadata": {"name": name, **(metadata or {})}, "spec": spec, "status": status or {}}
    return ApiObject(kind, content, previous=previous)


def parsed(content, previous=None):
    return ApiObject(content["kind"], content, previous=previous and parsed(previous))


def dump_of(*objects):
    """Return a dump of mappings or parsed objects."""
    dump = Dump()
    if objects:
        dump.add_source([item.content if isinstance(item, ApiObject) else item for item in objects])
    return dump


def reported(report, code):
    """Return the count of each detail that a report has under a code."""
    return dict(report._counts.get(code, {}))
