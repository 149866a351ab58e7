"""The names without an underscore that only the package itself uses.

Other modules read them, so they cannot be private. The API site omits them, and they can change in any release.
"""

# Classes and functions that a public module offers to the rest of the package.
_EXPORTS = {
    "ControlLoop", "EventSinkPort", "HeartbeatPort", "MetricsPort", "OF_CONTAINERS", "ScalePort", "UsagePort",
    "shipped_score",
}  # fmt: skip
# Members, by the start of the module that defines their class.
_MEMBERS = {
    "k8slab.application": ("join",),
    "k8slab.application.jobs": ("cost_ns", "costs_ns", "interval_ns", "is_factor", "saves_on"),
    "k8slab.datasets": (
        "add_to", "counts_processors", "has_other_metric", "has_totals", "is_loadable", "listed_pods",
        "manifest_limits", "states_cpu", "with_schema",
    ),
    "k8slab.domain.cluster.resources": ("rows_in",),
    "k8slab.experiments": (
        "bound_rows_at_end", "changed_metrics", "cost_metric", "effective_policy", "example_placements",
        "failure_summary", "featured", "filter_notices", "from_saved", "input_sentences", "is_given", "of",
        "rows_at_end", "summary_of_trace", "trials", "write_tables",
    ),
    "k8slab.experiments.runtime.run": (
        "built_in_metrics", "custom_metrics", "custom_sections", "deliveries", "diagnosis", "failed_work",
        "input_summary", "journal_entries", "kueue_outcomes", "nodes_text", "replica_counts",
        "reporter_sentences", "reports_jobs", "usage_sentences", "usage_settings", "wait_checks", "wait_evidence",
        "wait_tables", "waiting_kind", "world",
    ),
    "k8slab.experiments.runtime.simulation": ("continues_dump", "manual_actions", "with_manual_actions"),
    "k8slab.orchestrator.facade": ("set_observer",),
    "k8slab.operations": (
        "complete_lists", "find_remedies", "finding_kinds", "headline_lines", "pod_outcomes", "tables",
        "untested_findings",
    ),
    "k8slab.policies.policy": ("checks_fit", "for_nodes", "for_pod", "for_pods", "map_profiles", "profile_indices"),
    "k8slab.simulation": (
        "build", "capacity_amounts", "drain_classifier", "hpa", "limit_amounts", "ns", "ns_range", "pod_labels",
        "pod_spec", "reader", "rule", "rules", "sized",
    ),
    "k8slab.simulation.health": ("check", "draw", "rate_of", "strikes"),
}  # fmt: skip


def is_internal_export(name: str) -> bool:
    """Return whether a name in the `__all__` of a public module is internal."""
    return name in _EXPORTS


def internal_members(kind: type) -> list[str]:
    """Return the names that are internal if a class has them."""
    return [name for start, names in _MEMBERS.items() if kind.__module__.startswith(start) for name in names]
