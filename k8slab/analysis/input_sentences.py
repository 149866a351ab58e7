"""The sentences of a methods paragraph that follow from the record of the inputs. Saved results keep them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from k8slab.analysis.policy_text import checksum, estimate_sentences, policy_sentence, queue_sentence
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.datasets import Workload
from k8slab.datasets.traces.card import changes_in
from k8slab.domain.resources import CPU, MEMORY
from k8slab.simulation.health.detection import all_detectors
from k8slab.simulation.runtime.setting_text import complete_text
from k8slab.units import counted, format_amount, format_duration, joined

if TYPE_CHECKING:
    from k8slab.analysis.runtime.input_summary import InputRow
    from k8slab.analysis.runtime.record import RunRecord
    from k8slab.datasets import Cluster
    from k8slab.domain.notices import Notice
    from k8slab.policies import Policy

# A count of nested objects, whose own settings follow.
_NESTED: Final = re.compile(r"; [\w ]+: [\d,]+, listed below|^[\w ]+: [\d,]+, listed below; ")
# Other sentences state these settings in full.
_STATED_ELSEWHERE: Final = (
    "start_ready",
    "cluster",
    "faults",
    "policy",
    "queue",
    "seed",
    "load_factor",
    "gpu_model",
    "actions",
)
# A dump has hundreds of workloads with long settings.
_MAX_ROWS: Final = 12
_MAX_ROW_LENGTH: Final = 600
_SETTING_NAME: Final = re.compile(r"[,;] [\w ]+ = ")
_MAX_NAMED: Final = 6
# The entries of a manifest that do not determine the result, or that a paragraph states exactly.
_NOT_SETTINGS: Final = ("versions", "notices", "result", "cautions")


def change_sentence(subject: str, changes: Sequence[str]) -> str:
    """List what was done to an input after it was read; empty if nothing was."""
    return f"Preparation of {subject}: {'; '.join(changes)}." if changes else ""


def earlier_sentences(manifest: Mapping[str, Any], notices: Iterable[Notice]) -> list[str]:
    """Stand in for `run_sentences` in a result of an earlier release, which has only its manifest and notices."""
    sentences = [change_sentence("the workload", changes_in(notices)), policy_sentence(manifest["policy"])]
    return list(filter(None, sentences))


def size_sentence(cluster: Cluster, workload: Workload) -> str:
    """State the size of a placement."""
    return f"We placed {counted(len(workload), 'pod')} on {counted(len(cluster), 'node')}."


def length_sentence(until_ns: int | None) -> str:
    """State the length of a run. None stands for a run to completion."""
    return f"We simulated {'until the jobs completed' if until_ns is None else format_duration(until_ns)}."


def placement_sentences(cluster: Cluster, workload: Workload, policies: Iterable[Policy]) -> list[str]:
    """Describe the changes to the inputs of a placement, and its policies."""
    sentences = [change_sentence("the cluster", cluster.changes), change_sentence("the workload", workload.changes)]
    sentences += [policy_sentence(policy.arguments()) for policy in policies]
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
    sentences.append(policy_sentence(simulation.policy.arguments()))
    if isinstance(scheduler := run.world.scheduler, JobScheduler):
        table = scheduler.parts.table
        queue = simulation.queue
        jobs = {"estimate_s": table.estimate_ns[: table.count], "duration_s": table.duration_ns[: table.count]}
        # A replay names kube-scheduler's queue after the Kueue configuration.
        if simulation.kueue is None or simulation.kueue.name != queue.name:
            sentences.append(queue_sentence(queue))
        sentences += estimate_sentences(queue, jobs)
    for fault in simulation.faults:
        sentences.append(f"Settings of {type(fault).__name__}: {complete_text(fault).replace(': ', ' = ')}.")
    return list(filter(None, [*sentences, _history_sentence(run), *setting_sentences(run.input_summary.rows)]))


def _cluster_sentence(cluster: Cluster) -> str:
    """State the number of nodes at the start, and their total CPU and memory."""
    if not len(cluster):
        return "The cluster began without nodes."
    cpu, memory = (
        format_amount(name, sum(cluster.allocatable[cluster.schema.index(name)].tolist())) for name in (CPU, MEMORY)
    )
    return f"The cluster began with {counted(len(cluster), 'node')}, with {cpu} and {memory} of memory in total."


def _history_sentence(run: RunRecord) -> str:
    """Say what the failure detectors knew at time 0; empty if none of them uses earlier heartbeats."""
    timelines = run.world.parts.lives
    if timelines is None or all(detector.memory <= 1 for detector in all_detectors(run.world).values()):
        return ""
    if timelines.heartbeats.has_history:
        return "Each failure detector began with its memory full of perfect heartbeats from before the run."
    return "Each failure detector began without a history, from a node's last heartbeat before the run."


def setting_sentences(rows: Iterable[InputRow]) -> list[str]:
    """Give the values of the rows of a table of inputs, apart from the defaults."""
    shown = [
        row
        for row in rows
        if row["setting"] not in _STATED_ELSEWHERE and row["kind"] != "Workload" and row["text"] != "default settings"
    ]
    shown.sort(key=lambda row: row["setting"] == "parts")  # the many workloads of a dump must not hide the rest
    sentences = []
    for row in shown[:_MAX_ROWS]:
        text = _NESTED.sub("", row["text"]).replace(": ", " = ")
        sentences.append(f"Settings of {row['kind']}: {_whole_settings(text)}.")
    if len(shown) > _MAX_ROWS:
        sentences.append(f"The manifest has the settings of {counted(len(shown) - _MAX_ROWS, 'further input')}.")
    return sentences


def _whole_settings(text: str) -> str:
    """Shorten a list of settings by leaving out whole settings at the end, so that no value is cut off."""
    if len(text) <= _MAX_ROW_LENGTH:
        return text.rstrip(".") or "see the manifest"
    last_name = None
    for name in _SETTING_NAME.finditer(text, 0, _MAX_ROW_LENGTH):
        before = text[: name.start()]
        # A name inside brackets is part of a value.
        if sum(map(before.count, "([{")) == sum(map(before.count, ")]}")):
            last_name = name
    if last_name is None:
        return "see the manifest"
    return f"{text[: last_name.start()]}, and more in the manifest"


def merged_sentences(by_variant: Mapping[str, Sequence[str]], preposition: str) -> list[str]:
    """List each sentence once. A sentence that only some variants have names them, as in "Under a and b, ..."."""
    variants_of: dict[str, list[str]] = {}
    for variant, sentences in by_variant.items():
        for sentence in dict.fromkeys(sentences):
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
