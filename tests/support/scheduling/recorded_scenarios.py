"""Scenarios recorded from kube-scheduler 1.34.1."""

from tests.support.paths import ROOT

RECORDED = ROOT / "tests" / "recorded" / "kube-scheduler"
CATEGORIES = (
    "edge", "gates", "images", "interpod", "mixed", "nodeaffinity", "ports", "preemption", "resources", "sequence",
    "spread", "strategy", "taints")  # fmt: skip
