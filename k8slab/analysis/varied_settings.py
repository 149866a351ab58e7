"""The sentences of a methods paragraph for runs that differ in some settings.

Sentences that differ only in numbers or in the parameters' values become one sentence. It lists the values, followed by
the parameters that change them, as in "startup = 10s or 1m (set by boot_s)".
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import Final

from k8slab.analysis.setting_sentences import (
    KEPT,
    SET,
    USED,
    setting_name,
    setting_sentence,
    split_sentence,
    without_hashes,
)
from k8slab.units import counted

# The value of each parameter, as text.
Variant = tuple[str, ...]

# A word with a digit, or several of them, as in "1,700", "1m 30s", "2 min" and "200 to 400".
_WORD_WITH_DIGIT: Final = r"-?\w*\d(?:[.,]?\w)*(?: (?:ms|s|min|h|d|cores?|[KMGT]iB)\b)?"
_AMOUNT: Final = rf"{_WORD_WITH_DIGIT}(?: (?:to )?{_WORD_WITH_DIGIT})*"
_CLAUSE_END: Final = re.compile(r"[,;)]| and |$")
_PLURAL: Final = re.compile(r"^( \w+)s\b")
_MAX_VALUES: Final = 12
# The most sentences, or settings of one sentence, that only some variants have.
_MAX_PARTIAL: Final = 12


def varied_sentences(
    parameters: Sequence[str], by_variant: Mapping[Variant, Sequence[str]], seeded: Collection[str] = ()
) -> list[str]:
    """State each setting of some variants once.

    by_variant : the sentences of each variant, which can include its `default_sentences`
    seeded     : the settings that other seeds did not have

    >>> varied_sentences(["n", "x"], {(n, x): [f"We ran {n}0 s."] for n in "12" for x in "ab"})
    ['We ran 10 s or 20 s (set by n).']
    """
    plain = {variant: list(map(without_hashes, texts)) for variant, texts in by_variant.items()}
    return _Merger(parameters, list(plain), set(map(without_hashes, seeded))).sentences(_with_changed_defaults(plain))


def _with_changed_defaults(by_variant: Mapping[Variant, Sequence[str]]) -> dict[Variant, list[str]]:
    """Replace the lists of defaults by those values in them that another variant changes."""
    parts = {text: split_sentence(text) for texts in by_variant.values() for text in texts}
    listed = {text for text, (_, verb, settings) in parts.items() if verb == KEPT and settings}
    changed = {(parts[text][0], setting_name(one)) for text in parts.keys() - listed for one in parts[text][2]}
    completed: dict[Variant, list[str]] = {}
    for variant, texts in by_variant.items():
        defaults = {parts[text][0]: parts[text][2] for text in texts if text in listed}
        completed[variant] = []
        for text in (text for text in texts if text not in listed):
            subject, _, settings = parts[text]
            unset = [one for one in defaults.get(subject, ()) if setting_name(one) not in map(setting_name, settings)]
            added = [one for one in unset if (subject, setting_name(one)) in changed]
            completed[variant].append(setting_sentence(subject, [*settings, *added]) if added else text)
    return completed


class _Merger:
    """Merges the texts of the variants of one study."""

    def __init__(self, parameters: Sequence[str], variants: Sequence[Variant], seeded: Collection[str]) -> None:
        self._seeded = seeded
        self._parameters = parameters
        self._variants = variants
        names = {label for variant in variants for label in variant if label and not re.fullmatch(_AMOUNT, label)}
        patterns = [*map(re.escape, sorted(names, key=len, reverse=True)), _AMOUNT]
        # Splitting by this pattern gives the fixed words at the even positions, and the values at the odd ones.
        self._value = re.compile(rf"(?<![\w-])({'|'.join(patterns)})(?![\w-])")

    def sentences(self, by_variant: Mapping[Variant, Sequence[str]]) -> list[str]:
        groups, omitted = _aligned(by_variant, lambda text: split_sentence(text)[0] or self._wording(text))
        sentences = [self._sentence(group) for group in groups]
        if omitted:
            sentences.append(f"We omit {counted(omitted, 'further setting')} that only some runs had.")
        return sentences

    def _wording(self, text: str) -> Hashable:
        """Return the words between the values. "1 node" and "2 nodes" have the same."""
        return tuple(_PLURAL.sub(r"\1", words) for words in self._value.split(text)[::2])

    def _sentence(self, by_variant: Mapping[Variant, str]) -> str:
        subject, verb, _ = split_sentence(next(iter(by_variant.values())))
        if not subject:
            return "; ".join(self.settings(by_variant)) + "."
        # If only some variants have the input, its subject says so once for all its settings.
        settings = _Merger(self._parameters, list(by_variant), self._seeded).settings(by_variant)
        return setting_sentence(subject + self._presence(by_variant), settings, USED if verb == USED else SET)

    def settings(self, by_variant: Mapping[Variant, str]) -> list[str]:
        settings = {variant: split_sentence(text)[2] for variant, text in by_variant.items()}
        groups, omitted = _aligned(settings, self._wording)
        texts = []
        for group in groups:
            is_seeded = any(text in self._seeded for text in group.values())
            texts.append(self._setting(group) + (" (varied by seed, with the first shown)" if is_seeded else ""))
        return [*texts, f"and {omitted:,} more"] if omitted else texts

    def _presence(self, variants: Collection[Variant]) -> str:
        """Return the parameter values of some variants, in parentheses; empty for all variants."""
        return "" if len(variants) == len(self._variants) else self._alternatives(dict.fromkeys(variants, ""))[1]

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
        if not conditions:
            return "".join(words) + self._presence(by_variant)
        # One condition serves all alternatives, at the end of the clause that has the last of them.
        last = max(conditions)
        return "".join(words[: last + 1]) + _CLAUSE_END.sub(
            lambda end: conditions[last] + end[0], "".join(words[last + 1 :]), count=1
        )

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
        if len(kept) == 1 and len(values) == len(self._variants):
            # The paragraph has already listed the values of the parameter, in this order.
            return _either(by_labels.values()), f" (set by {names})"
        return _either(by_labels.values()), f" (for {names} = {_either(by_labels)})"


def _aligned(
    by_variant: Mapping[Variant, Sequence[str]], key: Callable[[str], Hashable]
) -> tuple[list[dict[Variant, str]], int]:
    """Group the texts that correspond to each other, and count the groups that are omitted.

    A text that all variants have is a group. Each variant's n-th other text with the same key forms another.
    """
    shared = set.intersection(*map(set, by_variant.values()))
    groups: dict[Hashable, dict[Variant, str]] = {}
    positions: dict[Hashable, int] = {}
    for variant, texts in by_variant.items():
        seen: Counter[Hashable] = Counter()
        for position, text in enumerate(dict.fromkeys(texts)):
            kind = text if text in shared else key(text)
            groups.setdefault((kind, seen[kind]), {})[variant] = text
            positions.setdefault((kind, seen[kind]), position)
            seen[kind] += 1
    omitted = [name for name, group in groups.items() if len(group) < len(by_variant)][_MAX_PARTIAL:]
    for name in omitted:
        del groups[name]
    return [groups[name] for name in sorted(groups, key=positions.__getitem__)], len(omitted)


def _labels(labels: Sequence[str], positions: Sequence[int]) -> str:
    text = ", ".join(labels[position] for position in positions)
    return f"({text})" if len(positions) > 1 else text


def _either(values: Iterable[str]) -> str:
    *others, last = values
    if len(others) >= _MAX_VALUES:
        others[2:] = ["..."]
    return f"{', '.join(others)} or {last}" if others else last
