"""What the text of an experiment reports, as values. Only the snapshots in tests/analysis/trials pin its words."""

import re
from typing import NamedTuple

from k8slab.analysis.trials.contrast import Clarity
from k8slab.analysis.trials.question import question_of
from k8slab.units import duration_ns

# A number that is no part of a name such as "x=1" or "p95". A duration such as "1m 30s" is one number.
NUMBER = re.compile(r"(?<![\w=.,+-])([+-]?)(\d[\d,]*(?:\.\d+)?)((?:ms|[dhms])\b(?: \d+[hms]\b)*)?(?![\w=])")


class Reported(NamedTuple):
    """One finding of a text.

    variant : the variant whose difference from `baseline` it quotes; empty if it quotes none
    values  : the numbers of its first sentence: two means, and any difference with its interval
    others  : the variants that its second sentence names, apart from the quoted one
    is_best : whether it calls a variant the highest or the lowest
    """

    metric: str
    variant: str
    baseline: str
    condition: str
    clarity: Clarity | None
    values: list[float]
    others: list[str]
    is_best: bool
    sentences: list[str]

    @property
    def means(self):
        return self.values[:2]


def numbers(text):
    """Return the numbers of a text, with durations in seconds."""
    found = []
    for sign, digits, units in NUMBER.findall(text.replace("95 % CI", "")):
        digits = digits.replace(",", "")
        value = duration_ns((digits + units).replace(" ", "")) / 1e9 if units else float(digits)
        found.append(-value if sign == "-" else value)
    return found


def notes(result):
    return [line.removeprefix("Note: ") for line in result.text.splitlines() if line.startswith("Note: ")]


def note_with(result, *words):
    """Return the only note that has all these words."""
    (note,) = (note for note in notes(result) if all(word in note for word in words))
    return note


def findings(result):
    """Return the findings of a result, after checking that its text has their sentences."""
    study = result._study(question_of(result).metrics or result._default_metrics())
    reported = []
    for contrast, found in result._findings(study):
        sentences = list(filter(None, found.sentences))
        assert " ".join(sentences) in result.text
        quoted = found.quoted[0] if found.quoted else None
        name = "" if quoted is None else contrast.short_names[quoted]
        second = " ".join(sentences[1:])
        others = [one for one in dict.fromkeys(contrast.short_names) if one != name and has_name(second, one)]
        reported.append(
            Reported(
                metric=contrast.metric,
                variant=name,
                baseline=contrast.short_baseline,
                condition="" if quoted is None else contrast.conditions[quoted],
                clarity=None if quoted is None else contrast.clarity(quoted),
                values=numbers(sentences[0].partition(": ")[2] or sentences[0]),
                others=others,
                is_best=bool(re.search(r"\b(highest|lowest)\b", sentences[0])),
                sentences=sentences,
            )
        )
    return reported


def finding(result):
    """Return the first of `findings`."""
    return findings(result)[0]


def has_name(text, name):
    return bool(re.search(rf"(?<![\w=-]){re.escape(name)}(?![\w=-])", text))
