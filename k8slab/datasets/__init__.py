"""Clusters and workloads: synthetic, embedded, or read from frames, files and kubectl output."""

from k8slab._lazy import lazy_getattr
from k8slab.datasets.cluster import Cluster
from k8slab.datasets.openb import OPENB_CARD, openb
from k8slab.datasets.snapshots import example_snapshot
from k8slab.datasets.suites.catalog import load_suite
from k8slab.datasets.suites.suite import Suite
from k8slab.datasets.suites.windows import window_suite
from k8slab.datasets.swf import swf
from k8slab.datasets.traces.card import TraceCard
from k8slab.datasets.traces.example import example_trace
from k8slab.datasets.traces.loading import TRACE_FORMATS, load_trace
from k8slab.datasets.traces.trace import Trace
from k8slab.datasets.vbp import read_vbp
from k8slab.datasets.webshop import webshop
from k8slab.datasets.workload import Workload
from k8slab.domain.cluster.pod_spec import ZONE

__all__ = [
    "OPENB_CARD", "TRACE_FORMATS", "ZONE", "Cluster", "Suite", "Trace", "TraceCard", "Workload", "example_snapshot",
    "example_trace", "load_suite", "load_trace", "openb", "read_vbp", "swf", "webshop", "window_suite",
]  # fmt: skip
__getattr__ = lazy_getattr(__name__)
