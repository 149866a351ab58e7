"""The data of a run: all that its folder, texts, plots and report are made from.

A live run computes each field on first access, in the `recorded` property of `RunRecord` that has the field's name,
with or without a leading underscore. A loaded run reads the field here. To add a value, add the property, the field
and its line in `RunRecord._data`. Give the field the default that holds for the runs that were saved without it.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from k8slab.analysis.call_graph.summary import CallSummary
from k8slab.analysis.explain.checks import WaitChecks
from k8slab.analysis.explain.evidence import Evidence
from k8slab.analysis.explain.reporter import WaitTables
from k8slab.analysis.methods.clauses import Clause
from k8slab.analysis.runtime.backlog_growth import BacklogGrowth
from k8slab.analysis.runtime.frame_mapping import RunFrames
from k8slab.analysis.runtime.headline import FailedWork
from k8slab.analysis.runtime.input_summary import InputSummary, RunSettings
from k8slab.analysis.runtime.reporter import Metrics
from k8slab.domain.notices import Notice

# Finding the causes of waits takes long, so a run can be saved without them, and few runs have a call graph or a
# growing backlog. The readers of these fields expect None.
OPTIONAL_FIELDS: Final = ("wait_tables", "wait_checks", "wait_evidence", "call_summary", "backlog")


@dataclass(frozen=True, kw_only=True, eq=False)
class RunData:
    """The values of a run that need no simulation state. `RunRecord` documents each. None means "not saved"."""

    settings: RunSettings
    until_ns: int
    interrupted: bool = False
    to_completion: bool = False
    manifest: dict[str, Any] | None = None

    # Each frame of a live run is still built on first access.
    built_frames: RunFrames
    metrics: Metrics | None = None
    custom_metrics: Sequence[str] = ()
    failed_work: FailedWork = FailedWork()  # noqa: RUF009 - a tuple
    notices: tuple[Notice, ...] | None = None
    end_notices: tuple[Notice, ...] | None = None

    waiting_kind: str = "pod"
    wait_tables: WaitTables | None = None
    wait_checks: WaitChecks | None = None
    wait_evidence: list[Evidence] | None = None

    nodes_text: str
    has_autoscalers: bool = False
    declared_replicas: Mapping[str, int] = frozendict()
    input_summary: InputSummary | None = None
    input_clauses: tuple[Clause, ...] | None = None
    usage_sentences: tuple[str, ...] = ()
    usage_settings: tuple[str, ...] = ()
    call_summary: CallSummary | None = None
    backlog: BacklogGrowth | None = None
    # The result of `suspicions_since`. Without a warm-up it is empty, because the frame `detectors` has these counts.
    suspicions_after_warmup: Mapping[str, Mapping[str, int]] = frozendict()

    # What custom reporters add to the report, the methods paragraph and the text.
    custom_sections: Sequence[Mapping[str, Any]] = ()
    assumptions: tuple[str, ...] = ()
    reporter_sentences: tuple[str, ...] = ()
    # The goal of each `ResponseTime` by its name, for its plot.
    response_goals_ms: Mapping[str, float] = frozendict()
