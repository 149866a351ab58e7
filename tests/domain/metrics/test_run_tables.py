"""The rows that several controllers append to the tables of a run."""

import math

import numpy as np

from k8slab.application.runtime.event_log import EventLog
from k8slab.domain.metrics.run_tables import emit_event, emit_healing, emit_node_scaling, emit_rescale


def rows(log, table):
    return list(zip(*(column.tolist() for column in log.columns(table).values()), strict=True))


def test_event_has_one_row_for_each_pod_and_no_subject_by_default():
    log = EventLog()
    emit_event(log, 1, "scheduler", "Nominated", "text", pod=np.array([4, 5]), node=6)
    emit_event(log, 2, "workloads", "Scale", "")
    assert rows(log, "events") == [
        (1, "scheduler", "Nominated", 4, 6, "text"),
        (1, "scheduler", "Nominated", 5, 6, "text"),
        (2, "workloads", "Scale", -1, -1, ""),
    ]


def test_healing_is_a_successful_action_on_a_node_by_default():
    log = EventLog()
    emit_healing(log, 1, "drain", "upgrade", "text", node=6)
    emit_healing(log, 2, "refuse", "upgrade", "", pod=4, node=6, success=False)
    assert rows(log, "healing") == [
        (1, "drain", "upgrade", -1, 6, True, "text"),
        (2, "refuse", "upgrade", 4, 6, False, ""),
    ]


def test_node_scaling_counts_one_node_and_no_pods_by_default():
    log = EventLog()
    emit_node_scaling(log, 1, "karpenter", "scale-up", "large", "text", nodes=2, pods=3)
    emit_node_scaling(log, 2, "cloud", "joined", "large", "", node=6)
    assert rows(log, "node_scaling") == [
        (1, "karpenter", "scale-up", "large", 2, 3, -1, "text"),
        (2, "cloud", "joined", "large", 1, 0, 6, ""),
    ]


def test_rescale_has_no_metric():
    log = EventLog()
    emit_rescale(log, 1, "updates", "web", before=2, after=3)
    (row,) = rows(log, "scaling")
    assert row[:7] == (1, "updates", "web", 2, 3, 3, "")
    assert math.isnan(row[7])
