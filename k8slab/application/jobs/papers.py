"""Cite the paper that a queue policy follows, and say where the policy differs from it."""

from collections.abc import Mapping
from typing import Any, Final

from k8slab.application.jobs.queue_policy import PAPERS

# In the results that `_EARLIER_RELEASES` stored, these queues counted resources in total.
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
