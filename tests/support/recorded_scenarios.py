"""The optional scenarios recorded from kube-scheduler."""

from __future__ import annotations

import pytest

from tests.support.paths import SHARED

RECORDED = SHARED / "conformance" / "kube-scheduler"
CATEGORIES = (
    "edge", "gates", "images", "interpod", "mixed", "nodeaffinity", "ports", "preemption", "resources", "sequence",
    "spread", "strategy", "taints")  # fmt: skip
needs_recordings = pytest.mark.skipif(
    not RECORDED.is_dir(), reason="the recorded scenarios are not part of the project"
)
