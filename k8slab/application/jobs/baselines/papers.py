"""The paper of each built-in queue policy that has one, and where the policy differs from it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple


class Paper(NamedTuple):
    """A citation, and the differences as the end of a sentence that starts with "Unlike in the paper, "."""

    citation: str
    differences: str


_NOT_KILLED: Final = "a job that exceeds its estimate is not killed"
_TIRESIAS: Final = 'Gu et al., "Tiresias: A GPU Cluster Manager for Distributed Deep Learning", NSDI 2019'
_LEARNED: Final = (
    'Carastan-Santos and de Camargo, "Obtaining Dynamic Scheduling Policies with Simulation and Machine Learning", '
    "SC 2017"
)
_WIDTH: Final = "the width of a job with GPUs is its number of GPUs, and a time below one second counts as one second"
PAPERS: Final = {
    "easy": Paper(
        'Lifka, "The ANL/IBM SP Scheduling System", JSSPP 1995',
        f"{_NOT_KILLED}, and the reservation covers several resources on each node",
    ),
    "easy-sjbf": Paper(
        'Tsafrir, Etsion and Feitelson, "Backfilling Using System-Generated Predictions Rather than User Runtime '
        'Estimates", IEEE TPDS 18(6), 2007',
        f"run times are not predicted from a user's earlier jobs, and {_NOT_KILLED}",
    ),
    "drf": Paper(
        'Ghodsi et al., "Dominant Resource Fairness: Fair Allocation of Multiple Resource Types", NSDI 2011',
        "whole jobs start instead of single tasks, and a job that does not fit is skipped",
    ),
    "tiresias": Paper(
        _TIRESIAS,
        "there is no Gittins index and no promotion of starved jobs, and placement ignores the skew of a job's model",
    ),
    "conservative": Paper(
        "Mu'alem and Feitelson, \"Utilization, Predictability, Workloads, and User Runtime Estimates in Scheduling the "
        'IBM SP2 with Backfilling", IEEE TPDS 12(6), 2001',
        f"reservations name nodes and GPUs but ignore custom filters and constraints between pods, and {_NOT_KILLED}; "
        "both can delay other jobs",
    ),
    "optimus": Paper(
        'Peng et al., "Optimus: An Efficient Dynamic Resource Scheduler for Deep Learning Clusters", EuroSys 2018',
        "the remaining work and the speeds are known instead of estimated, jobs have no parameter servers, and the "
        "placement policy chooses the nodes",
    ),
    "gavel-las": Paper(
        'Narayanan et al., "Heterogeneity-Aware Cluster Scheduling Policies for Deep Learning Workloads", OSDI 2020',
        "jobs have equal weights and known speeds, there is no space sharing or water filling, and the time that a job "
        "is owed accumulates over its life",
    ),
    "themis": Paper(
        'Mahajan et al., "Themis: Fair and Efficient GPU Cluster Scheduling", NSDI 2020',
        "there is no auction: leases go to the jobs in order of unfairness, which is estimated from their true run "
        "times, elastic jobs take turns at the remaining GPUs, and the first job without a lease reserves nodes",
    ),
    "wfp3": Paper(_LEARNED, _WIDTH),
    "f1": Paper(_LEARNED, _WIDTH),
}
# Before release 0.4.0, these counted resources in total.
_BY_NODE: Final = ("conservative", "optimus", "gavel-las", "themis")
_EARLIER_RELEASES: Final = ("0.1.0", "0.2.0", "0.3.0")


def paper_sentences(queue: Mapping[str, Any], version: str) -> str:
    """Cite the paper of a manifest's queue, and state the differences in that version of k8slab. Empty without one."""
    is_custom = "order" in queue  # only these have hashes of their functions
    key = queue.get("follows", "" if is_custom else queue["name"])
    if key not in PAPERS:
        return ""
    paper = PAPERS[key]
    differences = paper.differences
    if key in _BY_NODE and version in _EARLIER_RELEASES:
        differences = f"it counted resources in total and not by node; the documentation of {version} lists the rest"
    return f"The queue policy {queue['name']} follows {paper.citation}. Unlike in the paper, {differences}."
