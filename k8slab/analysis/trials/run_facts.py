"""What a comparison must know about the runs of its named variants, apart from their metrics."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab.analysis.jobs.workflow_frames import omitted_workflows
from k8slab.analysis.runtime.backlog_growth import BacklogGrowth
from k8slab.analysis.trials.trials import Trials
from k8slab.domain.streams import has_failures
lazy from k8slab.analysis.runtime.record import RunRecord

# The keys in a saved result. A key without any variant is left out.
FACT_KEYS: Final = ("random_failures", "random_inputs", "omitted_workflows", "backlogs")


class RunFacts(NamedTuple):
    """The facts of one run.

    draws   : the names of all that it drew at random
    omitted : the result of `omitted_workflows`
    backlog : how its backlog grew, if it did
    """

    draws: Collection[str] = ()
    omitted: int = 0
    backlog: BacklogGrowth | None = None

    @classmethod
    def of(cls, run: RunRecord) -> RunFacts:
        """Return the facts of a run."""
        unseeded = {"a global generator"} if run.world.deciding_state.has_drawn else set()
        return cls(run._draws | unseeded, omitted_workflows(run), run._backlog)


def saved_facts(runs: Iterable[tuple[Any, RunFacts]]) -> dict[str, Any]:
    """Return JSON data for the runs of variants, each given with its name or number."""
    listed = list(runs)
    entries = (
        list(dict.fromkeys(name for name, facts in listed if has_failures(facts.draws))),
        list(dict.fromkeys(name for name, facts in listed if facts.draws)),
        [[name, code] for name, code in {name: facts.omitted for name, facts in listed}.items() if code],
        [[name, *facts.backlog] for name, facts in listed if facts.backlog],
    )
    return {key: entry for key, entry in zip(FACT_KEYS, entries, strict=True) if entry}


def with_facts(trials: Trials, names: Sequence[Any], saved: Mapping[str, Any]) -> Trials:
    """Return the trials with the `saved_facts` of their variants."""
    codes = dict(saved.get("omitted_workflows", ()))
    return replace(
        trials,
        random_failures=tuple(map(names.index, saved.get("random_failures", ()))),
        random_inputs=tuple(map(names.index, saved.get("random_inputs", ()))),
        omitted_workflows=np.array([[codes.get(name, 0)] for name in names]) if codes else None,
        backlogs=[(names.index(name), *growth) for name, *growth in saved.get("backlogs", ())],
    )
