"""Lose each node or each zone in turn, and list those that cannot be lost."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab._results import built, users_copies
from k8slab.domain.notices import Notice
from k8slab.operations.what_if.answers import NOT_EVALUATED, SAFE, UNSAFE, Answer, ChangeAnswer
from k8slab.operations.what_if.findings.kinds import OUTAGE
from k8slab.operations.what_if.findings.table import Finding, as_frame
from k8slab.units import counted, joined

_MAX_NAMED: Final = 5


class LossRow(NamedTuple):
    """The loss of one node or zone. See `LossAnswer` for the fields."""

    lost: str
    verdict: str
    failed_pods: int
    moved_pods: int
    outages: int


@users_copies("losses", "findings")
@dataclass(frozen=True, eq=False, repr=False)
class LossAnswer(Answer):
    """Which nodes or zones cannot be lost. See `Answer` for the first three parameters.

    Parameters
    ----------
    unit : {"node", "zone"}
        What is lost.
    losses : pandas.DataFrame
        One row per node or zone, the unsafe ones first: lost, verdict, failed_pods, moved_pods, and outages, the
        number of workloads that have no ready pod for a while or for good.
    findings : pandas.DataFrame
        The column lost, and those of `ChangeAnswer.findings` without remedy. For remedies, ask about one loss.
    """

    unit: str
    losses: pd.DataFrame
    findings: pd.DataFrame

    built_losses = built("losses")
    built_findings = built("findings")

    @property
    def unsafe(self) -> list[str]:
        """The nodes or zones that cannot be lost."""
        return list(self.built_losses.loc[self.built_losses["verdict"] == UNSAFE, "lost"])

    @property
    def verdict(self) -> str:
        return UNSAFE if self.unsafe else super().verdict

    @property
    def summary(self) -> dict[str, Any]:
        verdicts = self.built_losses["verdict"].value_counts()
        return {name.replace(" ", "_"): int(verdicts.get(name, 0)) for name in (UNSAFE, NOT_EVALUATED, SAFE)}

    @property
    def tables(self) -> dict[str, pd.DataFrame]:
        return {"losses": self.built_losses, "findings": self.built_findings}

    @property
    def _shown_verdict(self) -> str:
        return OUTAGE if self.ok and self.built_losses["outages"].any() else self.verdict

    @property
    def headline(self) -> str:
        total = counted(len(self.built_losses), self.unit)
        if unsafe := self.unsafe:
            names = f": {joined(unsafe)}" if len(unsafe) <= _MAX_NAMED else ""
            sentences = [f"Unsafe. {len(unsafe):,} of {total} cannot be lost{names}."]
            if unknown := self.summary["not_evaluated"]:
                sentences.append(f"The loss of {unknown:,} more is not confirmed.")
        elif self.unevaluated:
            sentences = [f"Not evaluated. The loss of {self.summary['not_evaluated']:,} of {total} is not confirmed."]
        else:
            sentences = [f"Safe. Any one of {total} can be lost."]
        if outages := int(np.count_nonzero(self.built_losses["outages"])):
            of_all = f"the {total}" if unsafe else "them"
            sentences.append(f"The loss of {outages:,} of {of_all} causes an outage.")
        return " ".join([*sentences, *self._describe_unready_nodes()])

    @property
    def _answer_notes(self) -> list[str]:
        hint = [f"For remedies, ask about the loss of one {self.unit}."] if len(self.built_findings) else []
        return [*super()._answer_notes, *hint]

    @property
    def text(self) -> str:
        said = self._describe_unready_nodes()
        return " ".join([self.headline, *(sentence for sentence in self._describe_limits() if sentence not in said)])


def loss_answer(question: str, unit: str, answers: Iterable[tuple[str, ChangeAnswer]]) -> LossAnswer:
    """Combine the answers for one or more losses. Each is dropped once it is read, to save memory."""
    rows = []
    names = []
    findings: list[Finding] = []
    notices: dict[Notice, None] = {}
    unevaluated: dict[Notice, None] = {}
    accept_to_pass: dict[str, None] = {}
    can_pass = True
    for name, answer in answers:
        found = answer.untested_findings
        rows.append(LossRow(name, answer.verdict, len(answer.failed), len(answer.moved), len(answer.outages)))
        names += [name] * len(found)
        findings += found
        notices |= dict.fromkeys(answer.notices)
        unevaluated |= dict.fromkeys(answer.unevaluated)
        accept_to_pass |= dict.fromkeys(answer.accept_to_pass)
        can_pass &= answer.verdict != NOT_EVALUATED or bool(answer.accept_to_pass)
    rows.sort(key=lambda row: (UNSAFE, NOT_EVALUATED, SAFE).index(row.verdict))
    counts = dict.fromkeys(("failed_pods", "moved_pods", "outages"), np.int64)
    # All answers have the same inputs, scope and settings, so these come from the last one.
    frame = as_frame(findings, answer.fail_on).drop(columns="remedy")
    frame.insert(0, "lost", np.array(names, dtype=object))
    return LossAnswer(
        question=question,
        inputs=answer.inputs,
        notices=tuple(notices),
        unit=unit,
        losses=pd.DataFrame(rows, columns=LossRow._fields, dtype=object).astype(counts),
        findings=frame.sort_values("fails", ascending=False, kind="stable", ignore_index=True),
        unevaluated=tuple(unevaluated),
        accepted=answer.accepted,
        scope=answer.scope,
        accept_to_pass=tuple(accept_to_pass) if can_pass else (),
    )
