"""The methods paragraph of each kind of result: what was run and how it was analyzed."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from k8slab.analysis.methods.clauses import Clause, statements
from k8slab.analysis.methods.input_sentences import (
    checksum_sentence,
    length_sentence,
    length_text,
    merged_sentences,
    placement_sentences,
)
from k8slab.analysis.methods.paragraphs import (
    analysis_sentences,
    data_sentences,
    earlier_score_sentence,
    paragraph,
    seeds_text,
    software,
    statistics_sentences,
)
from k8slab.analysis.methods.policy_text import SCHEDULER, is_built_in, policy_clauses
from k8slab.analysis.reports.cautions import with_cautions
from k8slab.analysis.runtime.input_summary import idle_settings
from k8slab.application.jobs.papers import paper_sentences
from k8slab.datasets.traces.pods import POOL_SOURCE
from k8slab.domain.cluster.resources import is_gpu
from k8slab.domain.copying import without_keys
from k8slab.experiments.scheduling.output.timing_text import timing_sentences
from k8slab.policies.batch import BY_BATCH, pod_by_pod
from k8slab.simulation.runtime.settings import SETTINGS
from k8slab.units import counted, format_duration, joined
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.domain.arrays import Ints
lazy from k8slab.experiments.jobs.comparison import QueueComparison
lazy from k8slab.experiments.node_autoscaling.backtest_result import Backtest
lazy from k8slab.experiments.runtime.counterfactual import Counterfactual
lazy from k8slab.experiments.scheduling.comparison import Comparison
lazy from k8slab.experiments.scheduling.placement import Placement
lazy from k8slab.policies import Policy

# `_model_sentence` lists the settings except those of these two groups, which have sentences of their own.
_MAIN_SETTINGS: Final = ("policy", "queue", "load_factor")
_INPUTS: Final = ("cluster", "parts", "seed")
_POD_ORDERS: Final = {
    "given": "in the order of the input",
    "shuffled": "in an order that each seed shuffled",
    "decreasing": "by decreasing sum of their shares of the cluster's resources",
}
_NODE_ORDERS: Final = {
    "given": "Nodes were listed in the order of the input.",
    "shuffled": "Each seed shuffled the order of the nodes.",
    "smallest-first": "Nodes were listed from smallest to largest.",
    "largest-first": "Nodes were listed from largest to smallest.",
}
_GPU_MODELS: Final = {
    "devices": "GPU requests had to fit on individual devices.",
    "pooled": "The GPUs of a node were treated as one pooled quantity.",
}


def comparison_methods(comparison: Comparison) -> str:
    """Describe a comparison."""
    names = [policy.name for policy in comparison.policies]
    order = _POD_ORDERS[comparison.order]
    planned = len(names) * len(comparison.seeds)
    return _placing_methods(
        comparison,
        comparison.policies,
        f", using {joined(names)} with {seeds_text(comparison.seeds)}",
        f"Only {len(comparison.built_frame):,} of the {planned:,} runs finished."
        if len(comparison.built_frame) < planned
        else "",
        f"Pods were listed {order}, the same for all policies. Those that do not sort them or assign them at once took "
        "them one at a time."
        if any(pod_by_pod(item) is not item for item in comparison.policies)
        else f"Pods arrived one at a time, {order}, and the order was the same for all policies.",
        "" if comparison.daemons_first else "The pods of DaemonSets did not arrive before the others.",
        _lifecycle(comparison.departures),
        _NODE_ORDERS[comparison.node_order],
        _GPU_MODELS[comparison.gpu_model] if _has_gpus(comparison.cluster.schema.names) else "",
        *timing_sentences(comparison),
        analysis_sentences(comparison.trials, "policies"),
        f"The baseline was {comparison.baseline}." if len(names) > 1 else "",
    )


def placement_methods(placement: Placement) -> str:
    """Describe a placement."""
    using = "" if placement.is_given else f", using {placement.policy.name} with seed {placement.seed}"
    return _placing_methods(placement, [placement.policy], using, *procedure_sentences(placement))


def _placing_methods(result: Comparison | Placement, policies: Sequence[Policy], using: str, *procedure: str) -> str:
    cluster, workload, manifest = result.cluster, result.workload, result.manifest()
    text = paragraph(
        f"We placed {counted(len(workload), 'pod')} on {counted(len(cluster), 'node')} with "
        f"{software(manifest['versions'])}{using}.",
        *placement_sentences(cluster, workload, policies),
        earlier_score_sentence(policies),
        *procedure,
        checksum_sentence(manifest),
        data_sentences([cluster.source, workload.source]),
    )
    return with_cautions(text, result.caveats())


def procedure_sentences(placement: Placement) -> list[str]:
    """Say how the pods of a placement arrived and left, and what decided besides the policy."""
    order = "the order of the input" if placement.order is None else "an order that we set"
    ties = "at random" if placement.ties == "random" else "in favor of the first node"
    gpus = [_GPU_MODELS[placement.gpu_model]] if _has_gpus(placement.cluster.schema.names) else []
    if placement.is_given or placement.path_reason == BY_BATCH:
        return gpus
    return [f"Pods arrived in {order}.", f"Ties were broken {ties}.", _lifecycle(placement.departures), *gpus]


def run_methods(run: RunRecord, against: Counterfactual | None = None) -> str:
    """Describe a simulation. With `against`, it was compared with an alternative."""
    manifest = run.manifest()
    seeds = [run._settings.seed] if against is None else against.seeds
    in_effect = _in_effect(run)
    settings = _phrases([in_effect], _MAIN_SETTINGS)
    if "actions" in manifest:
        settings.append("the manual actions listed in the manifest")
    sides = {"the original runs": run} | ({} if against is None else {"the repeated runs": against.other})
    cautions = run.caveats() if against is None else against.caveats()
    usage = run.usage_sentences if against is None else run.usage_settings
    text = paragraph(
        f"We simulated {length_text(run.until_ns)} of a cluster of {run.nodes_text()} with the discrete-event "
        f"simulator of {software(manifest['versions'])}, using {', '.join(settings)} and {seeds_text(seeds)}.",
        *dict.fromkeys(_queue_paper(side.manifest()) for side in sides.values()),
        _model_sentence([in_effect]),
        f"We repeated each run, changing {changes_text(against.changes)}." if against and against.changes else "",
        *merged_sentences({name: side.input_sentences for name, side in sides.items()}, "In"),
        "A pod's wait time is the total time that it was pending. Means of pod counts, node counts and utilization are "
        "weighted by time.",
        *(sentence for sentence in usage if not any(sentence in caution for caution in cautions)),
        *dict.fromkeys([*run.assumptions, *(against.other.assumptions if against else ())]),
        statistics_sentences(1) if against is None else analysis_sentences(against.trials, "the two settings"),
        checksum_sentence(*(side.manifest() | {"seeds": seeds} for side in sides.values())),
        data_sentences(source for side in sides.values() for source in side.input_summary.sources),
    )
    return with_cautions(text, cautions)


def study_clauses(run: RunRecord) -> list[Clause]:
    """Describe a run for a sweep, whose opening sentence states neither its length nor its main settings."""
    manifest = _in_effect(run)
    length = length_sentence(None if run.to_completion else run.until_ns)
    # The clauses of the run omit the name of a built-in policy.
    policy = run.manifest()["policy"]
    named = {one.name: one for one in policy_clauses(policy) if one.opening}
    clauses = [named[one.name] if one.opening == SCHEDULER else one for one in run._input_clauses]
    if "policy" in manifest and is_built_in(policy) and not any(one.opening == SCHEDULER for one in clauses):
        # A saved run has only sentences, in which no name can be replaced.
        clauses += named.values()
    phrases = _phrases([manifest], ("queue", "load_factor", "gpu_model", "warmup"))
    # A custom queue has a sentence of its own.
    described = tuple(one.text.lower() for one in clauses)
    sentences = [
        f"We used {phrase}." for phrase in phrases if not any(f"{phrase.lower()} " in text for text in described)
    ]
    sentences += [_queue_paper(manifest), *run.usage_settings]
    if "start_ready" in manifest:
        sentences.append("The initial replicas were ready from the start.")
    return [*statements([length]), *clauses, *statements(sentences)]


def changes_text(changes: Mapping[str, tuple[str, str]]) -> str:
    """List the settings of a counterfactual that differ, as a noun phrase."""
    return joined([f"{name} from {first} to {second}" for name, (first, second) in changes.items()])


def backtest_methods(backtest: Backtest) -> str:
    """Describe a backtest."""
    manifest = backtest.manifest()
    names = backtest.names
    in_effect = without_keys(manifest, manifest.get("idle_settings", ()))
    if "variants" in manifest:  # They replace the autoscalers and the controllers of the simulation.
        in_effect |= {
            "autoscalers": [text for texts in manifest["variants"].values() for text in texts],
            "controllers": {},
        }
    settings = _phrases([in_effect], _MAIN_SETTINGS)
    text = paragraph(
        f"We simulated {length_text(backtest.until_ns)} with the discrete-event simulator of "
        f"{software(manifest['versions'])}, under {joined(names)} with {seeds_text(manifest['seeds'])}.",
        f"All runs used {joined(settings)}." if settings else "",
        _queue_paper(manifest),
        _model_sentence([in_effect]),
        *manifest.get("input_sentences", ()),
        "Each seed gave all autoscalers the same arrivals and lifetimes. A pod missed the SLO if it was pending for "
        f"more than {format_duration(backtest.slo_ns)}.",
        *manifest.get("assumptions", ()),
        analysis_sentences(backtest.trials, "autoscalers"),
        checksum_sentence(manifest),
        data_sentences(manifest.get("sources", ())),
    )
    return with_cautions(text, backtest.caveats())


def replay_methods(replay: QueueComparison, about: Mapping[str, Any]) -> str:
    """Describe a replay."""
    manifest = replay.manifest()
    warmup = replay.warmup_ns
    jobs = len(next(iter(replay.runs.values())).built_frames.jobs)
    source = manifest["cluster"]["source"]
    nodes = source if source.startswith(POOL_SOURCE) else about["nodes"]
    factor = manifest.get("load_factor", 1)
    idle = about.get("idle_settings", ())
    policy = "" if "policy" in idle else f"the placement policy {manifest['policy']['name']} and "
    text = paragraph(
        f"We replayed {counted(jobs, 'job')} on {nodes} with the discrete-event simulator of "
        f"{software(manifest['versions'])}, under each queue policy ({joined(replay.runs)}), using "
        f"{policy}{seeds_text(replay.trials.seeds)}.",
        *about["input_sentences"],
        f"A load factor of {factor:g} divided the submit times of the prepared workload." if factor != 1 else "",
        _resampling_sentence(manifest["resampling"]) if "resampling" in manifest else "",
        *(paper_sentences(queue, manifest["versions"]["k8slab"]) for queue in manifest["queues"]),
        _model_sentence([without_keys(manifest, idle), *manifest["queues"]]),
        f"The metrics omit the jobs submitted in a warm-up of {format_duration(warmup)}." if warmup else "",
        *about.get("assumptions", ()),
        analysis_sentences(replay.trials, "queue policies"),
        checksum_sentence(manifest),
        data_sentences(about["sources"]),
    )
    return with_cautions(text, replay.caveats())


def replay_sentences(runs: Mapping[str, RunRecord]) -> list[str]:
    """Return what the paragraph of a replay says about the inputs of its runs, by queue."""
    by_queue = {name: list(run.input_sentences) for name, run in runs.items()}
    for name, run in runs.items():
        end = "when the jobs had completed" if run.to_completion else f"at {format_duration(run.until_ns)}"
        by_queue[name].append(f"The runs ended {end}.")
    return merged_sentences(by_queue, "Under")


def _resampling_sentence(resampling: Mapping[str, Any]) -> str:
    return (
        f"Each seed drew a sample of the trace's {resampling['blocks']:,} blocks of "
        f"{format_duration(resampling['block_ns'])} with replacement, keeping sessions and workflows together; the "
        "number of jobs is that of the first sample."
    )


def _in_effect(run: RunRecord) -> dict[str, Any]:
    """Return the manifest of a run without the settings that had nothing to act on."""
    return without_keys(run.manifest(), idle_settings([run]))


def _queue_paper(manifest: Mapping[str, Any]) -> str:
    return paper_sentences(manifest["queue"], manifest["versions"]["k8slab"]) if "queue" in manifest else ""


def _model_sentence(manifests: Sequence[Mapping[str, Any]]) -> str:
    """Name the settings in use, except the main settings and the inputs. Each variant has one manifest."""
    others = [setting.name for setting in SETTINGS if setting.name not in (*_MAIN_SETTINGS, *_INPUTS)]
    phrases = _phrases(manifests, others)
    return f"The simulation included {joined(phrases)}." if phrases else ""


def _phrases(manifests: Sequence[Mapping[str, Any]], names: Sequence[str]) -> list[str]:
    """Return the distinct phrases that describe the named settings in the manifests."""
    phrases = [setting.phrase_in(manifest) for setting in SETTINGS if setting.name in names for manifest in manifests]
    return [phrase for phrase in dict.fromkeys(phrases) if phrase]


def _lifecycle(departures: Ints | None) -> str:
    if departures is None:
        return "Each pod was attempted once, and no pod departed."
    return f"Each pod was attempted once, and {counted(int((departures >= 0).sum()), 'pod')} could depart later."


def _has_gpus(resources: Sequence[str]) -> bool:
    return any(map(is_gpu, resources))
