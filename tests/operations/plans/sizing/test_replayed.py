"""The text and the figures of a replay."""

import pandas as pd

from k8slab.operations.plans.answers.replayed import HARMS, Replayed


def replayed(**columns):
    zeros = {prefix + name: 0 for name in (*HARMS, "longest_wait_s", "cpu_shortage_percent") for prefix in ("old_", "")}
    replicas = {"old_peak_replicas": [6, 1], "peak_replicas": [15, 1], "max_replicas": pd.array([15, None], "Int64")}
    return Replayed(pd.DataFrame({"workload": ["web", "db"], **replicas, **zeros, **columns}), 86_400 * 10**9, 2)


def test_what_happens_without_the_cut_too_is_not_added():
    found = replayed(old_oom_kills=[0, 3], oom_kills=[0, 3], old_wait_s=[9, 0])
    assert [*found.peaks, found.verdict, *found.details] == [
        "The HPA of web peaks at 15 replicas instead of 6.",
        "In a replay of 1d of usage, the new requests add no wait, eviction or OOM kill.",
        "The plan has 2 nodes more than the current replicas need.",
        "The new requests bring 1 HPA to maxReplicas, such as web.",
    ]


def test_relief_for_one_workload_does_not_hide_harm_to_another():
    found = replayed(old_evictions=[5, 1], evictions=[0, 3], wait_s=[900, 0], longest_wait_s=[600, 0])
    assert found.harm == "waits of up to 10m (web) and 2 evictions (db)"
    assert found.verdict.endswith(f"add {found.harm}.")
    assert (found.summary["added_evictions"], found.summary["peak_replicas"]) == (2, 15)


def test_added_shortage_of_cpu_is_stated_but_is_no_harm():
    found = replayed(old_cpu_shortage_percent=[0, 80], cpu_shortage_percent=[67, 80])
    assert "67% of the CPU that pods of web want" in found.cpu_shortage[0]
    assert not found.harm
