"""The hash of a result's tables, by which `rerun` checks that it has repeated the result.

A manifest states the version of its hash. Raise the version if equal runs would get another hash, as when a column is
renamed or its text changes, and keep the earlier rule for its manifests. A new metric needs no new version if it is
among the `ADDED_METRICS`, which no hash covers.

Version 1 depends on the order of the columns, and covers the placement path. Its manifests state no version.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import pandas as pd

from k8slab.analysis.frames.added_metrics import ADDED_METRICS, added_after
from k8slab.analysis.runtime.result_names import DISPLACED
from k8slab.domain.metrics.run_metrics import BACKLOG_GROWS
from k8slab.policies import Policy, gpu_policy_names

HASH_VERSION: Final = 2
# The column that names the implementation that made a run. It does not affect the results.
_PATH: Final = "path"
# Stored hashes do not cover the metrics that came later.
_UNHASHED: Final = (*ADDED_METRICS, BACKLOG_GROWS)


def result_hash(runs: pd.DataFrame, *others: pd.DataFrame) -> str:
    """Return the SHA-256 of a table of runs and of further tables, whatever the order of their columns."""
    # If a custom metric has the name of an added one, the added one has a prefix.
    omitted = [DISPLACED + name if DISPLACED + name in runs else name for name in _UNHASHED]
    tables = [runs.drop(columns=[_PATH, *omitted], errors="ignore"), *others]
    return _digest(table.sort_index(axis="columns") for table in tables)


def result_entry(runs: pd.DataFrame, *others: pd.DataFrame) -> dict[str, Any]:
    """Return the entry "result" of a manifest."""
    return {"sha256": result_hash(runs, *others), "hash_version": HASH_VERSION, "runs": len(runs)}


def covers_paths(entry: Mapping[str, Any]) -> bool:
    """Return whether the entry "result" of a manifest has a hash of version 1, which depends on the placement paths."""
    return "hash_version" not in entry


def has_recorded_hash(
    entry: Mapping[str, Any], runs: pd.DataFrame, *others: pd.DataFrame, policies: Sequence[Policy] = ()
) -> bool:
    """Return whether tables have the hash in the entry "result" of a manifest of any version."""
    if "sha256" not in entry:
        return False
    if not covers_paths(entry):
        return bool(entry["sha256"] == result_hash(runs, *others))
    # The added metrics follow the path in a comparison, and the column "exact" in a suite, which has only one table.
    covered = runs.drop(columns=added_after(runs, _PATH if others else "exact"))
    covered = covered.drop(columns=BACKLOG_GROWS, errors="ignore")
    return any(entry["sha256"] == _digest([table, *others]) for table in _with_earlier_paths(covered, policies))


def _with_earlier_paths(runs: pd.DataFrame, policies: Sequence[Policy]) -> Iterator[pd.DataFrame]:
    """Yield the runs, and their forms in the releases in which some policies with GpuDevices ran "stepwise"."""
    yield runs
    by_devices = [policy for policy in policies if "GpuDevices" in policy.plugin_names]
    if not by_devices:
        return
    # All of these policies ran stepwise if the input had other constraints.
    all_names = {policy.name for policy in by_devices}
    custom = all_names - {*gpu_policy_names()}
    with_random_ties = {policy.name for policy in by_devices if policy.ties == "random"}
    for names in (custom, with_random_ties, custom | with_random_ties, all_names):
        yield runs.assign(path=runs[_PATH].mask(runs["policy"].isin(names), "stepwise"))


def _digest(tables: Iterable[pd.DataFrame]) -> str:
    digest = hashlib.sha256()
    for table in tables:
        digest.update(table.to_csv(index=False, lineterminator="\n").encode())
    return digest.hexdigest()
