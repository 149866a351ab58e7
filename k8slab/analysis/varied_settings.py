"""The sentences of a methods paragraph for runs that differ in some settings.

Sentences that differ only in numbers or in the parameters' values become one sentence. It lists the values, followed by
the parameters that change them, as in "startup = 10s or 1m (for boot_s = 10 or 60)".
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Final

from k8slab.units import counted

# The value of each parameter, as text.
Variant = tuple[str, ...]

# A word with a digit, or several of them, as in "1,700", "1m 30s" and "200 to 400".
_WORD_WITH_DIGIT: Final = r"-?\w*\d(?:[.,]?\w)*"
_AMOUNT: Final = rf"{_WORD_WITH_DIGIT}(?: (?:to )?{_WORD_WITH_DIGIT})*"
_SETTINGS: Final = re.compile(r"(Settings of [^:]+: )?(.*?)\.?", re.DOTALL)
_PLURAL: Final = re.compile(r"^( \w+)s\b")
_MAX_VALUES: Final = 12
# The most sentences, or settings of one sentence, that only some variants have.
_MAX_PARTIAL: Final = 12


def varied_sentences(parameters: Sequence[str], by_variant: Mapping[Variant, Sequence[str]]) -> list[str]:
    """State each setting of some variants once.

    >>> varied_sentences(["n", "x"], {(n, x): [f"We ran {n}0 s."] for n in "12" for x in "ab"})
    ['We ran 10 or 20 s (for n = 1 or 2).']
    """
    return _Merger(parameters, list(by_variant)).sentences(by_variant)


class _Merger:
    """Merges the texts of the variants of one study."""

    def __init__(self, parameters: Sequence[str], variants: Sequence[Variant]) -> None:
        self._parameters = parameters
        self._variants = variants
        names = {label for variant in variants for label in variant if label and not re.fullmatch(_AMOUNT, label)}
        patterns = [*map(re.escape, sorted(names, key=len, reverse=True)), _AMOUNT]
        # Splitting by this pattern gives the fixed words at the even positions, and the values at the odd ones.
        self._value = re.compile(rf"(?<![\w-])({'|'.join(patterns)})(?![\w-])")

    def sentences(self, by_variant: Mapping[Variant, Sequence[str]]) -> list[str]:
        groups, omitted = _aligned(by_variant, lambda text: _subject_and_settings(text)[0] or self._wording(text))
        sentences = [self._sentence(group) for group in groups]
        if omitted:
            sentences.append(f"We omit {counted(omitted, 'further setting')} that only some runs had.")
        return sentences

    def _wording(self, text: str) -> Hashable:
        """Return the words between the values. "1 node" and "2 nodes" have the same."""
        return tuple(_PLURAL.sub(r"\1", words) for words in self._value.split(text)[::2])

    def _sentence(self, by_variant: Mapping[Variant, str]) -> str:
        subject, _ = _subject_and_settings(next(iter(by_variant.values())))
        settings = {variant: _subject_and_settings(text)[1] for variant, text in by_variant.items()}
        groups, omitted = _aligned(settings, self._wording)
        texts = [self._setting(group) for group in groups]
        return subject + "; ".join([*texts, f"and {omitted:,} more"] if omitted else texts) + "."

    def _setting(self, by_variant: Mapping[Variant, str]) -> str:
        """Merge texts that have the same wording."""
        if len(by_variant) == len(self._variants) and len(set(by_variant.values())) == 1:
            return by_variant[self._variants[0]]
        pieces = {variant: self._value.split(text) for variant, text in by_variant.items()}
        words = []
        # By position in `words`, the parameter values to which the alternatives there belong.
        conditions = {}
        for position, values in enumerate(zip(*pieces.values(), strict=True)):
            if position % 2 == 0 or len(set(values)) == 1:
                words.append(max(values, key=len))
            else:
                alternatives, conditions[position] = self._alternatives(dict(zip(pieces, values, strict=True)))
                words.append(alternatives)
        if len(set(conditions.values())) > 1:
            return "".join(word + conditions.get(position, "") for position, word in enumerate(words))
        _, presence = self._alternatives(dict.fromkeys(by_variant, ""))
        return "".join(words) + next(iter(conditions.values()), presence)

    def _alternatives(self, values: Mapping[Variant, str]) -> tuple[str, str]:
        """List the values, and the values of the parameters that determine them."""
        kept = list(range(len(self._parameters)))
        for candidate in reversed(range(len(self._parameters))):
            others = [number for number in kept if number != candidate]
            outcomes = {(_labels(variant, others), values.get(variant)) for variant in self._variants}
            if len(outcomes) == len({labels for labels, _ in outcomes}):
                kept = others
        by_labels = {_labels(variant, kept): value for variant, value in values.items()}
        names = _labels(self._parameters, kept)
        if list(by_labels) == list(by_labels.values()) and len(values) == len(self._variants):
            return _either(by_labels), f" (set by {names})"
        return _either(by_labels.values()), f" (for {names} = {_either(by_labels)})"


def _subject_and_settings(sentence: str) -> tuple[str, list[str]]:
    """Split a list of settings. Another sentence has no subject, and is one setting."""
    match = _SETTINGS.fullmatch(sentence)
    assert match is not None
    return (match[1], match[2].split("; ")) if match[1] else ("", [match[2]])


def _aligned(
    by_variant: Mapping[Variant, Sequence[str]], key: Callable[[str], Hashable]
) -> tuple[list[dict[Variant, str]], int]:
    """Group the texts that correspond to each other, and count the groups that are omitted.

    A text that all variants have is a group. Each variant's n-th other text with the same key forms another.
    """
    shared = set.intersection(*map(set, by_variant.values()))
    groups: dict[Hashable, dict[Variant, str]] = {}
    for variant, texts in by_variant.items():
        seen: Counter[Hashable] = Counter()
        for text in dict.fromkeys(texts):
            kind = text if text in shared else key(text)
            groups.setdefault((kind, seen[kind]), {})[variant] = text
            seen[kind] += 1
    omitted = [name for name, group in groups.items() if len(group) < len(by_variant)][_MAX_PARTIAL:]
    for name in omitted:
        del groups[name]
    return list(groups.values()), len(omitted)


def _labels(labels: Sequence[str], positions: Sequence[int]) -> str:
    text = ", ".join(labels[position] for position in positions)
    return f"({text})" if len(positions) > 1 else text


def _either(values: Iterable[str]) -> str:
    *others, last = values
    if len(others) >= _MAX_VALUES:
        others[2:] = ["..."]
    return f"{', '.join(others)} or {last}" if others else last
