"""The sentences of a methods paragraph that follow from the record of the inputs. Saved results keep them."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from k8slab.analysis.policy_text import checksum, estimate_sentences, policy_sentence, queue_sentence
from k8slab.analysis.setting_sentences import fault_sentence, setting_sentences, without_hashes
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.datasets import Workload
from k8slab.datasets._parts import shape_text
from k8slab.datasets.traces.card import changes_in
from k8slab.simulation.health.detection import all_detectors
from k8slab.simulation.health.specs import Health
from k8slab.simulation.runtime.setting_text import object_rows
from k8slab.units import counted, format_duration, joined

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord
    from k8slab.datasets import Cluster
    from k8slab.domain.arrays import Ints
    from k8slab.domain.notices import Notice
    from k8slab.domain.resources import ResourceSchema
    from k8slab.policies import Policy

# With more sizes of nodes, a sentence gives the totals.
_MAX_SIZES: Final = 3
_MAX_NAMED: Final = 6
_WEIBULL: Final = (
    "A time with a shape is the mean of a Weibull distribution, which is exponential at shape 1 and constant at 0."
)
# The entries of a manifest that do not determine the result, or that a paragraph states exactly.
_NOT_SETTINGS: Final = ("versions", "notices", "result", "cautions")


def change_sentence(subject: str, changes: Sequence[str]) -> str:
    """List what was done to an input after it was read; empty if nothing was."""
    return f"Preparation of {subject}: {'; '.join(changes)}." if changes else ""


def earlier_sentences(manifest: Mapping[str, Any], notices: Iterable[Notice]) -> list[str]:
    """Stand in for `run_sentences` in a result of an earlier release, which has only its manifest and notices."""
    sentences = [change_sentence("the workload", changes_in(notices)), policy_sentence(manifest["policy"])]
    return list(filter(None, sentences))


def size_sentences(cluster: Cluster, workload: Workload) -> list[str]:
    """State the numbers and the sizes of the nodes and the pods of a placement."""
    return [
        f"The cluster had {counted(len(cluster), 'node')}{_sizes_text(cluster.schema, cluster.allocatable)}.",
        f"We submitted {counted(len(workload), 'pod')}{_sizes_text(workload.schema, workload.requests.T)}.",
    ]


def length_text(span_ns: int) -> str:
    """Return a duration with SI symbols, because "30m" is Kubernetes' notation.

    >>> length_text(5400 * 10**9)
    '1 h 30 min'
    """
    return re.sub(r"(?<=\d)(?=[a-z])", " ", re.sub(r"m\b", "min", format_duration(span_ns)))


def length_sentence(until_ns: int | None) -> str:
    """State the length of a run. None stands for a run to completion."""
    return f"We simulated {'until the jobs completed' if until_ns is None else length_text(until_ns)}."


def placement_sentences(cluster: Cluster, workload: Workload, policies: Sequence[Policy]) -> list[str]:
    """Describe the changes to the inputs of a placement, and its policies."""
    sentences = [change_sentence("the cluster", cluster.changes), change_sentence("the workload", workload.changes)]
    sentences += [policy_sentence(policy.arguments(), is_only=len(policies) == 1) for policy in policies]
    return list(filter(None, sentences))


def run_sentences(run: RunRecord) -> list[str]:
    """Describe the cluster of a run, the changes to its inputs, its policies, its faults and its chosen settings."""
    simulation = run.simulation
    sentences = [_cluster_sentence(simulation.cluster), change_sentence("the cluster", simulation.cluster.changes)]
    for number, part in enumerate(simulation.parts, start=1):
        pods = getattr(part, "pods", part)
        if isinstance(pods, Workload):
            subject = "the workload" if len(simulation.parts) == 1 else f"workload {number}"
            sentences.append(change_sentence(subject, pods.changes))
    sentences.append(policy_sentence(simulation.policy.arguments(), is_only=True))
    if isinstance(scheduler := run.world.scheduler, JobScheduler):
        table = scheduler.parts.table
        queue = simulation.queue
        jobs = {"estimate_s": table.estimate_ns[: table.count], "duration_s": table.duration_ns[: table.count]}
        # A replay names kube-scheduler's queue after the Kueue configuration.
        if simulation.kueue is None or simulation.kueue.name != queue.name:
            sentences.append(queue_sentence(queue))
        sentences += estimate_sentences(queue, jobs)
    rows = run.input_summary.rows
    if simulation.health is None and run.world.parts.lives is not None:
        rows = [*({**row._asdict(), "setting": "health"} for row in object_rows([Health()])), *rows]
    sentences += map(fault_sentence, simulation.faults)
    if any(hasattr(fault, "shape") or hasattr(fault, "repair_shape") for fault in simulation.faults):
        sentences.append(_WEIBULL)
    sentences += [*setting_sentences(rows), _history_sentence(run)]
    return list(filter(None, sentences))


def _cluster_sentence(cluster: Cluster) -> str:
    """State the number of nodes at the start, and their sizes."""
    if not len(cluster):
        return "The cluster began without nodes."
    return f"The cluster began with {counted(len(cluster), 'node')}{_sizes_text(cluster.schema, cluster.allocatable)}."


def _sizes_text(schema: ResourceSchema, amounts: Ints) -> str:
    """Return the words after a count of nodes or pods: their resources, by size or in total. `amounts` is [R, N]."""
    rows = amounts.tolist()
    sizes = Counter(zip(*rows, strict=True))
    if len(sizes) > _MAX_SIZES or not sizes:
        return f" ({shape_text(schema, map(sum, rows)).replace(', ', ' and ')} in total)"
    if len(sizes) == 1:
        return f" ({shape_text(schema, amounts[:, 0])}{' each' if amounts.shape[1] > 1 else ''})"
    return f" ({'; '.join(f'{count:,} with {shape_text(schema, size)}' for size, count in sorted(sizes.items()))})"


def _history_sentence(run: RunRecord) -> str:
    """Say what the failure detectors knew at time 0; empty if none of them uses earlier heartbeats."""
    timelines = run.world.parts.lives
    if timelines is None or all(detector.memory <= 1 for detector in all_detectors(run.world).values()):
        return ""
    if timelines.heartbeats.has_history:
        return "Each failure detector began with its memory full of perfect heartbeats from before the run."
    return "Each failure detector began without a history, from a node's last heartbeat before the run."


def merged_sentences(by_variant: Mapping[str, Sequence[str]], preposition: str) -> list[str]:
    """List each sentence once. A sentence that only some variants have names them, as in "Under a and b, ..."."""
    variants_of: dict[str, list[str]] = {}
    for variant, sentences in by_variant.items():
        for sentence in dict.fromkeys(map(without_hashes, sentences)):
            variants_of.setdefault(sentence, []).append(variant)
    merged = []
    for sentence, variants in variants_of.items():
        names_its_variant = sentence.startswith(f"The queue policy {variants[0]} ")
        if len(variants) == len(by_variant) or names_its_variant:
            merged.append(sentence)
            continue
        names = joined(variants) if len(variants) <= _MAX_NAMED else f"{len(variants):,} of {len(by_variant):,}"
        merged.append(f"{preposition} {names}, {sentence[0].lower()}{sentence[1:]}")
    return merged


def checksum_sentence(*manifests: Mapping[str, Any]) -> str:
    """Give a checksum for what words cannot identify: the inputs' content, plugin code and long lists of settings."""
    settings = [{key: value for key, value in manifest.items() if key not in _NOT_SETTINGS} for manifest in manifests]
    return f"The inputs and settings have the checksum {checksum(settings)}."
