"""The warnings that decide how to read a result. They go below its table and saved figures, and into its methods."""

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import filterfalse
from pathlib import Path
from typing import TYPE_CHECKING, Final

lazy import pandas as pd

from k8slab.analysis.methods.clauses import AMOUNT_PATTERN, Clause
from k8slab.analysis.methods.seeded_clauses import FIRST_SEED, SeededClauses
from k8slab.datasets.kubernetes.report import CODES as DUMP_CODES
from k8slab.datasets.traces.card import CHANGE_CODES
from k8slab.units import joined
lazy from k8slab.analysis.reports.latex import latex_table
lazy from k8slab.domain.notices import Notice

# Every notice that is not listed here is a caution, so that a new kind of notice is not lost. The listed ones are
# left out because `methods` states the changes to a trace, a replay names its unreliable intervals
# itself, and no result depends on the skipped parts of a file.
_NOT_CAUTIONS: Final = (
    *CHANGE_CODES,
    "unreliable-interval",
    "skipped-columns",
    "skipped-sheets",
    "skipped-text",
    "joined-lines",
    "read-as",
)
_MAX_CAUTIONS: Final = 12
_MAX_DUMP_DETAILS: Final = 5
# A quoted name, or else a number with its unit and the noun that it counts. The end of "job-17" is a number too.
_NAME_OR_AMOUNT: Final = re.compile(rf"(?<!\w)(?:('[^' ]*')|(?=\d){AMOUNT_PATTERN}(?: ([a-z]+?)s?\b)?)")
_SENTENCE_END: Final = re.compile(r"(?<=[.?])\s+")
# Advice is a question, or a sentence or a clause with one of these imperatives.
_IMPERATIVE: Final = (
    "(?:add|aggregate|attach|call|check|choose|compare|confirm|convert|correct|create|declare|define|delete|divide|draw"
    "|export|express|fill|give|increase|install|keep|leave|lower|make|map|multiply|name|omit|pass|query|raise|read|reduce"
    "|remove|rename|repeat|replace|run|see|select|set"
    "|sort|take|try|upgrade|use|write):? (?!(?:of|times?|is|are|was|were) )"
)
_ADVICE: Final = re.compile(rf"(?i)(?:(?:to|for|if|otherwise|in|unless)\b.*, )?{_IMPERATIVE}|to |.*\?$")
_ADVICE_CLAUSE: Final = re.compile(rf"(?:;|, so|, or|:(?= pass| use)) (?:(?:to|for|if) [^,]*, )?{_IMPERATIVE}.*")
# A call, an argument with a Python literal, a command-line flag, or a name of this package.
_CODE: Final = re.compile(
    r"""[a-z_]\(|\w ?= ?(?:["'{\[(.,]|True|False|None)|`|(?<!\S)--\w|(?:k8slab|frames)\.(?!io)\w"""
)


def cautions_in(notices: Iterable[Notice]) -> list[str]:
    """Return the messages of the notices that bear on the numbers. A few details of a dump come last."""
    codes = {notice.message: notice.code for notice in notices if notice.code not in _NOT_CAUTIONS}
    details = [message for message, code in codes.items() if code in DUMP_CODES and code != "gpu-name"]
    others = [message for message in codes if message not in details]
    if len(details) > _MAX_DUMP_DETAILS:
        details[_MAX_DUMP_DETAILS:] = ["Further warnings about the Kubernetes objects are omitted."]
    return [*others, *details]


def kinds_of(messages: Iterable[str]) -> dict[str, str]:
    """Return a key for each warning of one run. A warning of another run has the same key if only its numbers differ.

    >>> kinds_of(["2 pods left", "1 pod left", "'t-50' is late"])
    {'2 pods left': '#pod left (1)', '1 pod left': '#pod left (2)', "'t-50' is late": "'t-50' is late (1)"}
    """
    counts: dict[str, int] = {}  # Sweeps call this for each run, and a Counter is slow to create.
    kinds = {}
    for message in dict.fromkeys(messages):
        pattern = _NAME_OR_AMOUNT.sub(lambda match: match[1] or f"#{match[2] or ''}", message)
        pattern = re.sub(r"(?<= at )#(?:, #)*(?: ?and #(?:more)?)?", "#", pattern)  # A list of times counts as one.
        counts[pattern] = counts.get(pattern, 0) + 1
        kinds[message] = f"{pattern} ({counts[pattern]})"
    return kinds


class MergedCautions:
    """Collects the warnings of many runs, each kind once, with a result that does not depend on the order of `add`."""

    def __init__(self, by_run: Iterable[Iterable[str]] = ()) -> None:
        self._by_kind: dict[str, SeededClauses] = {}
        # The first run that has each kind, and its position in that run.
        self._first: dict[str, tuple[int, int]] = {}
        self._runs: dict[str, list[int]] = {}
        for run, messages in enumerate(by_run):
            self.add(run, messages)

    def add(self, run: int, messages: Iterable[str]) -> None:
        """Record the warnings of a run."""
        for position, (message, kind) in enumerate(kinds_of(messages).items()):
            clauses = [Clause("", "", message)]
            self._by_kind.setdefault(kind, SeededClauses(run, clauses)).add(run, clauses)
            self._first[kind] = min(self._first.get(kind, (run, position)), (run, position))
            self._runs.setdefault(kind, []).append(run)

    def texts(self, settings: Mapping[int, Sequence[str]] = frozendict()) -> list[str]:
        """Return the warnings in the order of the runs. A number that varies becomes its range if it can.

        settings : the words for the variant of each run, with which a warning names the runs that it concerns
        """
        texts = []
        for kind in sorted(self._first, key=self._first.__getitem__):
            (merged,) = self._by_kind[kind].clauses()
            runs = self._runs[kind]
            remarks = ["The numbers differ in other runs."] if merged.remark == FIRST_SEED else []
            if len(runs) < len(settings):
                shared = [text for text in settings[min(runs)] if all(text in settings[run] for run in runs)]
                where = f", {'all ' * (len(runs) > 1)}with {joined(shared)}" if shared else ""
                varies = "; the numbers are those of the first" if remarks else ""
                remarks = [f"This concerns {len(runs):,} of {len(settings):,} runs{where}{varies}."]
            texts.append(" ".join([_as_sentence(merged.text), *remarks]) if remarks else merged.text)
        return texts


def merged_cautions(notices: Iterable[Notice]) -> list[str]:
    """Return `cautions_in` some notices that come from several runs."""
    return MergedCautions([message] for message in cautions_in(notices)).texts()


def _as_sentence(text: str) -> str:
    return text if text.endswith((".", "?")) else f"{text}."


def with_cautions(note: str, cautions: Iterable[str]) -> str:
    """Return a note or a paragraph, followed by the cautions that it does not give yet."""
    new = [_as_sentence(text) for text in dict.fromkeys(cautions) if text and text not in note]
    if len(new) > _MAX_CAUTIONS:
        new[_MAX_CAUTIONS:] = ["Further warnings are omitted."]
    if not new:
        return note
    return " ".join(filter(None, [note, "Warnings:" if len(new) > 1 else "Warning:", *new]))


def without_advice(caution: str) -> str:
    """Return what a warning says about the numbers, for a reader who has no access to the program.

    >>> without_advice('2 jobs ended before start="1h"; see `card`. To keep them, pass start=0. They are left out.')
    '2 jobs ended before start 1h. They are left out.'
    """
    first, *others = (_ADVICE_CLAUSE.sub(".", text) for text in _SENTENCE_END.split(caution))
    cause, *clauses = first.split("; ")
    first = _as_sentence("; ".join([cause, *filterfalse(_CODE.search, clauses)]))
    text = " ".join([first, *(text for text in others if not (_ADVICE.match(text) or _CODE.search(text)))])
    # The first clause has the cause, so its code becomes words.
    text = re.sub(r"""(?<=\w)=(["']?)(.*?)\1""", r" \2", text)
    return re.sub(r"`|\(\)|(?<!\S)--(?=\w)|k8slab\.(?!io)(?=\w)| (?=[ ,.](?!\w))", "", text)


def is_said(text: str, shown: str) -> bool:
    """Return whether another text has this one, perhaps as a part of a longer sentence."""
    return text.removesuffix(".").lower() in shown.lower()


def without_repeats(text: str, shown: str) -> str:
    """Return a paragraph without the sentences that another text has."""
    parts = re.split(r"((?:^| )Warnings?: )", text, maxsplit=1)
    for position in range(0, len(parts), 2):  # The label, if any, is between the two.
        sentences = _SENTENCE_END.split(parts[position])
        parts[position] = " ".join(sentence for sentence in sentences if not is_said(sentence, shown))
    return "".join(parts) if parts[-1] else parts[0]


class TableWithCautions:
    """Gives `to_latex` to a single run or placement."""

    if TYPE_CHECKING:

        def table(self) -> pd.DataFrame: ...
        def caveats(self) -> list[str]: ...

    def to_latex(
        self,
        path: str | Path | None = None,
        *,
        caption: str | None = None,
        label: str | None = None,
        width: str | float | None = None,
    ) -> str:
        """Return `table` as a LaTeX table, which needs the package booktabs.

        Parameters
        ----------
        path : str or Path, optional
            A file to write the table to.
        caption, label : str, optional
            With either, the table is a float.
        width : {"column", "page"} or float, optional
            The most that the table may take, in inches. Further columns continue in a block below.

        Returns
        -------
        str
        """
        return latex_table(self.table(), path, caption, label, note=with_cautions("", self.caveats()), width=width)
