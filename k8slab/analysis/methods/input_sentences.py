"""The sentences of a methods paragraph that follow from the record of the inputs. Saved results keep them."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any, Final

from k8slab.analysis.jobs.workflow_frames import METHODS as WORKFLOW_METHODS
from k8slab.analysis.methods.clauses import Clause, clause_sentences, continued, statements, with_si_units
from k8slab.analysis.methods.policy_text import (
    checksum,
    estimate_sentences,
    policy_clauses,
    policy_paper_sentences,
    policy_sentence,
    queue_sentence,
)
from k8slab.analysis.methods.setting_clauses import all_clauses, object_clauses
from k8slab.analysis.methods.size_text import cluster_clauses, demand_sentence, overcommit_sentences, requests_text
from k8slab.analysis.runtime.input_summary import function_chose_nodes
from k8slab.application.jobs.scheduler import JobScheduler
from k8slab.application.scheduling.batch_scheduler import BatchScheduler
from k8slab.datasets import Workload
from k8slab.domain.cluster.resources import MEMORY
from k8slab.domain.health.node_lifecycle.taint_eviction import DEFAULT_TOLERATION_SECONDS
from k8slab.domain.notices import collected_warnings
from k8slab.domain.scheduling.queueing import Backoff
from k8slab.simulation.health.container_faults import OomKills, PodCrashes, PodHangs
from k8slab.simulation.health.detection import all_detectors
from k8slab.simulation.health.specs import Health, adopted_probes
from k8slab.simulation.jobs.load_factor import has_arrival_times
from k8slab.simulation.runtime.ineffective import ineffective_settings
from k8slab.simulation.runtime.settings import SETTINGS
from k8slab.simulation.workloads.overrides import with_overrides
from k8slab.simulation.workloads.random_usage import RandomUsage
from k8slab.simulation.workloads.usage import Usage
from k8slab.simulation.workloads.usage_input import usage_summary, with_usage
from k8slab.units import counted, format_duration, joined
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.datasets import Cluster
lazy from k8slab.domain.health.probe_times import Probes, timeout_ns_of
lazy from k8slab.policies import Policy
lazy from k8slab.simulation.runtime.settings import RunInputs

_MAX_NAMED: Final = 6
# Other sentences state these settings in full.
_STATED_ELSEWHERE: Final = (
    "warmup",
    *("cluster", "parts", "policy", "queue", "seed"),
    *("faults", "health", "start_ready", "load_factor", "gpu_model", "usage", "loads", "startups"),
    "fixed_durations",
)
_CALL_GRAPH_METHODS: Final = (
    "Each call was simulated: it computed on one replica, for an exponential time unless a sigma is given, and then "
    "made its own calls.",
    "CPU limits were quotas for periods of 100 ms, and a failed request counted as taking at least the timeout.",
)
# The entries of a manifest that do not determine the result, or that a paragraph states exactly.
_NOT_SETTINGS: Final = ("versions", "notices", "result", "cautions")


def change_sentence(subject: str, changes: Sequence[str]) -> str:
    """List what was done to an input after it was read; empty if nothing was."""
    return f"Preparation of {subject}: {'; '.join(changes)}." if changes else ""


def size_clauses(cluster: Cluster, workload: Workload) -> list[Clause]:
    """State the numbers and the sizes of the nodes and the pods of a placement."""
    pods = [f"We submitted {counted(len(workload), 'pod')}.", f"Each requested {requests_text(workload)}."]
    return [*cluster_clauses(cluster, "had"), *statements([*pods, demand_sentence(cluster, workload)])]


def length_text(span_ns: int) -> str:
    """Return a duration with SI symbols."""
    return with_si_units(format_duration(span_ns))


def length_sentence(until_ns: int | None) -> str:
    """State the length of a run. None stands for a run to completion."""
    return f"We simulated {'until the jobs completed' if until_ns is None else length_text(until_ns)}."


def preparation_sentences(cluster: Cluster, workload: Workload) -> list[str]:
    """Describe the changes to the inputs of a placement."""
    sentences = [change_sentence("the cluster", cluster.changes), change_sentence("the workload", workload.changes)]
    return list(filter(None, sentences))


def placement_sentences(cluster: Cluster, workload: Workload, policies: Sequence[Policy]) -> list[str]:
    """Describe the changes to the inputs of a placement, and its policies."""
    if len(policies) == 1:
        described = clause_sentences(policy_clauses(policies[0].arguments(), is_named=False))
    else:
        described = [policy_sentence(policy.arguments()) for policy in policies]
        described += dict.fromkeys(text for policy in policies for text in policy_paper_sentences(policy.arguments()))
    return [*preparation_sentences(cluster, workload), *overcommit_sentences(cluster), *filter(None, described)]


def run_clauses(run: RunRecord) -> list[Clause]:
    """Describe the cluster of a run, its workloads, its policies, its other settings and its faults."""
    simulation = run.simulation
    cluster = simulation.cluster
    clauses = [*cluster_clauses(cluster, "began with"), *statements([change_sentence("the cluster", cluster.changes)])]
    clauses += _workload_clauses(simulation)
    if function_chose_nodes(run):
        clauses += statements(["The allocation function chose the nodes, so no placement score had an effect."])
    else:
        clauses += policy_clauses(simulation.policy.arguments(), is_named=False)
    clauses += _default_queue_clauses(run)
    ineffective = ineffective_settings(simulation)
    clauses += statements([] if "queue" in ineffective else _queue_sentences(run))
    clauses += statements([WORKFLOW_METHODS if run.world.jobs.workflows.exist else ""])
    for setting in SETTINGS:
        if setting.name not in _STATED_ELSEWHERE and setting.name not in ineffective:
            rows = setting.other_rows(simulation)
            clauses += statements(_setting_sentence(row.kind, row.text) for row in rows)
            clauses += object_clauses(setting.objects_in(simulation))
    clauses += statements([] if simulation.call_graph is None else _CALL_GRAPH_METHODS)
    return [*clauses, *statements(_usage_sentences(simulation)), *_failure_clauses(run)]


def _setting_sentence(kind: str, text: str) -> str:
    """State a setting. An object that is named after its class, as in "autoscaler Smart", has that name only once."""
    text = text.replace(": ", " = ")
    class_name, parenthesis, attributes = text.partition(" (")
    if kind.endswith(f" {class_name}"):
        return f"We used the {kind}{parenthesis}{attributes}."
    return f"For the {kind}, we used {text}."


def _workload_clauses(simulation: RunInputs) -> list[Clause]:
    sentences = []
    for number, part in enumerate(simulation.parts, start=1):
        pods = getattr(part, "pods", part)
        if isinstance(pods, Workload):
            subject = "the workload" if len(simulation.parts) == 1 else f"workload {number}"
            if pods is part:
                count = counted(len(pods), "pod")
                sentences.append(f"{subject.capitalize()} had {count}, each of which requested {requests_text(pods)}.")
            sentences.append(change_sentence(subject, pods.changes))
    if simulation.load_factor != 1 and not any(map(has_arrival_times, simulation.parts)):
        sentences.append(f"The load factor of {simulation.load_factor:g} had no effect, as no pod had an arrival time.")
    return [*statements(sentences), *object_clauses(_workloads_in_effect(simulation))]


def _workloads_in_effect(simulation: RunInputs) -> list[Any]:
    """Return the workloads other than tables of pods, with the loads, startup times and usage that they had."""
    parts = with_overrides(simulation.parts, simulation.loads, simulation.startups)
    if simulation.usage is not None:
        # A usage for all pods has a sentence of its own, so the workloads state none.
        parts = with_usage(parts, Usage() if isinstance(simulation.usage, Usage | RandomUsage) else simulation.usage)
    workloads: list[Any] = [part for part in parts if not isinstance(part, Workload)]
    with collected_warnings():  # The originals have warned of their units.
        # A load takes the place of the CPU usage.
        return [
            replace(part, usage=replace(part.usage, cpu=Usage.cpu)) if getattr(part, "load", None) is not None else part
            for part in workloads
        ]


def _usage_sentences(simulation: RunInputs) -> list[str]:
    """Say what the pods used in a run with the argument `usage`."""
    if simulation.usage is None:
        return []
    if not isinstance(simulation.usage, str):
        has_load = simulation.loads or any(getattr(part, "load", None) is not None for part in simulation.parts)
        is_assumed = isinstance(simulation.usage, Usage | RandomUsage)
        loads = "The CPU usage of a workload with a load followed that load instead." if has_load and is_assumed else ""
        return [f"Pods had {usage_summary(simulation.usage)}.", loads]
    sentences = []
    for part in [part for part in simulation.parts if not isinstance(part, Workload)][:_MAX_NAMED]:
        usage = getattr(part, "usage", None)
        if usage is None:
            continue
        if getattr(part, "load", None) is not None or part.name in simulation.loads:
            sentences.append(f"The ready pods of {part.name} shared its CPU load equally.")
        else:
            sentences.append(f"The pods of {part.name} used {100 * usage.cpu:g} % of their CPU requests.")
        if MEMORY in getattr(part, "requests", (MEMORY,)):
            sentences.append(f"The pods of {part.name} used {100 * usage.memory:g} % of their memory requests.")
    return sentences


def _default_queue_clauses(run: RunRecord) -> list[Clause]:
    """Describe kube-scheduler's queue, if the run has it. A paragraph states it if pods waited in any of its runs."""
    if isinstance(run.world.scheduler, JobScheduler | BatchScheduler) or run.world.queue_order is not None:
        return []
    backoff = f"{length_text(Backoff.initial_ns)} to {length_text(Backoff.max_ns)}"
    text = f"kube-scheduler's queue, where a failed attempt starts a backoff of {backoff} that lets later pods go first"
    has_waits = run.built_in_metrics["pending_max"][0] > 0
    return [Clause("pending pods waited in", "queue", text, is_default=not has_waits)]


def _queue_sentences(run: RunRecord) -> list[str]:
    if not isinstance(run.world.scheduler, JobScheduler) and run.world.queue_order is None:
        return []
    table = run.built_frames.job_outcomes.table
    queue = run.simulation.queue
    kueue = run.simulation.kueue
    jobs = {"estimate_s": table.estimate_ns[: table.count], "duration_s": table.duration_ns[: table.count]}
    # A replay names kube-scheduler's queue after the Kueue configuration.
    is_kueue = kueue is not None and kueue.name == queue.name
    return ["" if is_kueue else queue_sentence(queue), *estimate_sentences(queue, jobs)]


def _failure_clauses(run: RunRecord) -> list[Clause]:
    """Describe all faults, and the rules that decide how soon pods leave a failed node."""
    simulation = run.simulation
    faults = [fault for fault in simulation.faults if fault.enabled]
    clauses = all_clauses(faults)
    if simulation.health is None and run.world.parts.lives is None:
        return clauses
    health = simulation.health or Health()
    clauses += object_clauses([health])
    if any(isinstance(fault, PodHangs) for fault in faults):
        clauses += statements([_probes_sentence(adopted_probes(simulation.parts, health))])
    if all(isinstance(fault, PodCrashes | PodHangs | OomKills) for fault in faults):
        return [*clauses, *statements([_history_sentence(run)])]
    sentences = [
        f"Pods without a toleration of their own tolerated a failed node for {DEFAULT_TOLERATION_SECONDS} s.",
        f"A zone's evictions slowed or stopped once {100 * health.unhealthy_zone_threshold:g} % of its nodes failed.",
    ]
    return [*clauses, *statements([*sentences, _history_sentence(run)])]


def _probes_sentence(adopted: Mapping[str, Probes]) -> str:
    """Name the probes that a run took from manifests; empty if it took none."""
    texts = []
    for name, probes in islice(adopted.items(), _MAX_NAMED):
        phrases = [
            f"a {probe.kind.value} probe every {probe.period_seconds} s with a failure threshold of "
            f"{probe.failure_threshold} and a timeout of {timeout_ns_of(probes, probe.kind) / 1e9:g} s"
            for probe in (probes.liveness, probes.readiness)
            if probe is not None
        ]
        texts.append(f"{name} had {joined(phrases)}")
    if len(adopted) > _MAX_NAMED:
        texts.append(f"{counted(len(adopted) - _MAX_NAMED, 'other workload')} also had probes")
    return f"The probes of the manifests detected hangs: {'; '.join(texts)}." if texts else ""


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
        for sentence in dict.fromkeys(sentences):
            variants_of.setdefault(sentence, []).append(variant)
    merged = []
    for sentence, variants in variants_of.items():
        names_its_variant = sentence.startswith(f"The queue policy {variants[0]} ")
        if len(variants) == len(by_variant) or names_its_variant:
            merged.append(sentence)
            continue
        names = joined(variants) if len(variants) <= _MAX_NAMED else f"{len(variants):,} of {len(by_variant):,}"
        merged.append(f"{preposition} {names}, {continued(sentence)}")
    return merged


def checksum_sentence(*manifests: Mapping[str, Any]) -> str:
    """Give a checksum for what words cannot identify: the inputs' content, plugin code and long lists of settings."""
    settings = [{key: value for key, value in manifest.items() if key not in _NOT_SETTINGS} for manifest in manifests]
    return f"The inputs and settings have the checksum {checksum(settings)}."
