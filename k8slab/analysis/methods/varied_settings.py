"""The sentences of a methods paragraph for runs that differ in some settings.

The clauses of one setting become one if they differ only in their values, as in "a boot time of 10 or 60 s (set by
boot_s)". If the order of the values is not enough, each names its variants. Any other clause that only some variants
have goes into a sentence that begins with them, as in "With policy=mine, the scheduler used ...".
"""

import re
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from typing import Final

from k8slab.analysis.methods.clauses import AMOUNT, AMOUNT_PATTERN, SINGLE_AMOUNT, Clause, continued, listing
from k8slab.units import counted, joined

# The value of each parameter, as text.
Variant = tuple[str, ...]

_PHRASE_END: Final = re.compile(r"[,;)] |\)| \(|$")
_COUNTED_NOUN: Final = re.compile(r"^(?: \w\w\w+s\b)?")
_PLURAL: Final = re.compile(r"^( \w+)s\b")
# These labels mean nothing without their parameter, and neither does one that begins with a number.
_SWITCHES: Final = ("true", "false", "none", "on", "off", "yes", "no")
_MAX_VALUES: Final = 12
# The most lists of values in one text.
_MAX_LISTS: Final = 3
# The most sentences that only some variants have.
_MAX_PARTIAL: Final = 12


def varied_sentences(parameters: Sequence[str], by_variant: Mapping[Variant, Sequence[Clause]]) -> list[str]:
    """State each setting of some variants once.

    >>> varied_sentences(["n", "x"], {(n, x): [Clause("", "", f"We ran {n}0 s")] for n in "12" for x in "ab"})
    ['We ran 10 or 20 s (set by n).']
    """
    stated = {(one.opening, one.name) for clauses in by_variant.values() for one in clauses if not one.is_default}
    # A nameless clause says that an object had its defaults. The values that another variant changes replace it.
    stated -= {(opening, "") for opening, name in stated if name}
    shown = {key: [one for one in clauses if (one.opening, one.name) in stated] for key, clauses in by_variant.items()}
    return _Merger(parameters, list(shown)).sentences(shown)


class _Merger:
    """Merges the clauses of the variants of one study."""

    def __init__(self, parameters: Sequence[str], variants: Sequence[Variant]) -> None:
        self._parameters = parameters
        self._variants = variants
        self._names = {label for variant in variants for label in variant if label and not _is_amount(label)}
        patterns = [*map(re.escape, sorted(self._names, key=len, reverse=True)), AMOUNT_PATTERN]
        # Splitting by this pattern gives the fixed words at the even positions, and the values at the odd ones.
        self._value = re.compile(rf"(?<![\w-])({'|'.join(patterns)})(?![\w-])")

    def sentences(self, by_variant: Mapping[Variant, Sequence[Clause]]) -> list[str]:
        """Return the sentences. The clauses of one have the same opening and the same variants."""
        texts: dict[tuple[str | int, tuple[Variant, ...]], list[str]] = {}
        for number, setting in enumerate(self._aligned(by_variant)):
            opening = next(iter(setting.values())).opening
            for variants, text in self._merged_parts(setting):
                # A whole sentence has no opening, and its number keeps it apart from the others.
                texts.setdefault((opening or number, variants), []).append(text)
        omitted = [key for key in texts if len(key[1]) < len(self._variants)][_MAX_PARTIAL:]
        count = sum(len(texts.pop(key)) for key in omitted)
        sentences = []
        for (subject, variants), found in texts.items():
            text = listing(subject, found) if isinstance(subject, str) else f"{found[0]}."
            is_shared = len(variants) == len(self._variants) or self._names_its_variants(text, variants)
            sentences.append(text if is_shared else f"With {self._which(variants)}, {continued(text)}")
        if count:
            sentences.append(f"We omit {counted(count, 'further setting')} that only some runs had.")
        return sentences

    def _names_its_variants(self, sentence: str, variants: Sequence[Variant]) -> bool:
        """Return whether a sentence is about the queue whose name is the label of exactly these variants."""
        named = [
            one for one in self._variants if any(sentence.startswith(f"The queue policy {label} ") for label in one)
        ]
        return set(named) == set(variants)

    def _aligned(self, by_variant: Mapping[Variant, Sequence[Clause]]) -> list[dict[Variant, Clause]]:
        """Group the clauses by setting, in the order of the paragraph.

        A clause that all variants have is a setting. Each variant's n-th other clause of the same kind forms another.
        """
        shared = set.intersection(*map(set, by_variant.values()))
        settings: dict[Hashable, dict[Variant, Clause]] = {}
        order: list[Hashable] = []
        for variant, clauses in by_variant.items():
            seen: Counter[Hashable] = Counter()
            keyed: dict[Hashable, Clause] = {}
            for one in dict.fromkeys(clauses):
                kind = one if one in shared else (one.opening, one.name or self._wording(one.text))
                keyed[kind, seen[kind]] = one
                seen[kind] += 1
            previous = None
            for key, one in keyed.items():
                if key not in settings:
                    # After the variant's previous setting, and after those that it lacks.
                    start = order.index(previous) + 1 if previous else 0
                    order.insert(next((at for at in range(start, len(order)) if order[at] in keyed), len(order)), key)
                settings.setdefault(key, {})[variant] = one
                previous = key
        return [settings[key] for key in order]

    def _wording(self, text: str) -> Hashable:
        """Return the words between the values. "1 node" and "2 nodes" have the same."""
        return tuple(_PLURAL.sub(r"\1", words) for words in self._value.split(text)[::2])

    def _merged_parts(self, setting: Mapping[Variant, Clause]) -> list[tuple[tuple[Variant, ...], str]]:
        """Return the variants and the text of a setting. If one text cannot say all, there is one for each value."""
        by_wording: dict[Hashable, dict[Variant, str]] = {}
        for variant, one in setting.items():
            by_wording.setdefault(self._wording(one.text), {})[variant] = one.text
        parts: list[tuple[tuple[Variant, ...], str]] = []
        for texts in by_wording.values():
            if merged := self._merged(texts):
                parts.append((tuple(texts), merged))
                continue
            variants_of: dict[str, list[Variant]] = {}
            for variant, text in texts.items():
                variants_of.setdefault(text, []).append(variant)
            parts += [(tuple(variants), text) for text, variants in variants_of.items()]
        return [(variants, _with_remark(text, [setting[one] for one in variants])) for variants, text in parts]

    def _merged(self, texts: Mapping[Variant, str]) -> str:
        """Merge texts that have the same wording. The result is empty if it would be hard to read."""
        if len(set(texts.values())) == 1:
            return next(iter(texts.values()))
        pieces = {variant: self._value.split(text) for variant, text in texts.items()}
        words = []
        # By position in `words`, the parameters that set the values there; empty if each value names its variants.
        causes = {}
        for position, values in enumerate(zip(*pieces.values(), strict=True)):
            if position % 2 == 0 or len(set(values)) == 1:
                words.append(max(values, key=len))
            else:
                alternatives, causes[position] = self._alternatives(dict(zip(pieces, values, strict=True)))
                words.append(alternatives)
        is_enclosed = any("".join(words[:at]).count("(") > "".join(words[:at]).count(")") for at in causes)
        is_short = len(causes) <= _MAX_LISTS if all(causes.values()) else len(causes) == 1 and not is_enclosed
        if not causes or not is_short:
            return ""
        if len(set(causes.values())) > 1:
            return "".join(word + causes.get(position, "") for position, word in enumerate(words))
        # One cause serves all values, at the end of the phrase that has the last of them.
        last = max(causes)
        return "".join(words[: last + 1]) + _with_cause("".join(words[last + 1 :]), causes[last])

    def _alternatives(self, values: Mapping[Variant, str]) -> tuple[str, str]:
        """List the values, and name the parameters that set them unless each value names its variants."""
        kept = self._deciding(values)
        by_labels = {_labels(variant, kept): value for variant, value in values.items()}
        labels_of: dict[str, list[Variant]] = {}
        for labels, value in by_labels.items():
            labels_of.setdefault(value, []).append(labels)
        # The paragraph has already listed the values of each parameter, in this order.
        listed = dict.fromkeys(_labels(variant, kept) for variant in self._variants)
        is_in_order = len(kept) == 1 and list(by_labels) == list(listed) and len(labels_of) == len(listed)
        is_plain = all(labels[0] in value or labels[0] not in self._names for labels, value in by_labels.items())
        are_labels = all(labels == (value,) and value in self._names for labels, value in by_labels.items())
        if (is_in_order and is_plain) or are_labels or len(labels_of) > _MAX_VALUES:
            return _either(_with_last_unit(list(labels_of))), f" (set by {joined(_labels(self._parameters, kept))})"
        are_names = all(label[:1].isalpha() and label.lower() not in _SWITCHES for one in by_labels for label in one)
        texts = {
            value: _either(map(" at ".join, labels)) if are_names else self._described(kept, labels)
            for value, labels in labels_of.items()
        }
        return _either(f"{value} ({variants})" for value, variants in texts.items()), ""

    def _which(self, variants: Collection[Variant]) -> str:
        """Name some of the variants by as few parameters as possible."""
        chosen = set(variants)
        kept = self._deciding({variant: variant in chosen for variant in self._variants})
        return self._described(kept, dict.fromkeys(_labels(variant, kept) for variant in variants))

    def _deciding(self, values: Mapping[Variant, Hashable]) -> list[int]:
        """Return the positions of the parameters that determine a value."""
        kept = list(range(len(self._parameters)))
        for candidate in reversed(range(len(self._parameters))):
            others = [number for number in kept if number != candidate]
            outcomes = {(_labels(variant, others), value) for variant, value in values.items()}
            if len(outcomes) == len({labels for labels, _ in outcomes}):
                kept = others
        return kept

    def _described(self, kept: Sequence[int], combinations: Iterable[Variant]) -> str:
        """Name some combinations of the parameters at the positions `kept`."""
        names = _labels(self._parameters, kept)
        if len(names) == 1:
            return f"{names[0]}={_either(label for (label,) in combinations)}"
        return _either(" at ".join(map("{}={}".format, names, labels, strict=False)) for labels in combinations)


def _with_remark(text: str, clauses: Iterable[Clause]) -> str:
    """Add the most specific remark of some clauses to their text."""
    remark = max((one.remark for one in clauses), key=len)
    if not remark:
        return text
    return f"{text[:-1]}; {remark})" if text.endswith(")") else f"{text} ({remark})"


def _with_cause(rest: str, cause: str) -> str:
    """Insert a remark in parentheses at the end of the first phrase, but before any further amount.

    It joins parentheses that follow directly.
    """
    if cause and AMOUNT.search(_PHRASE_END.split(rest)[0]):
        return _COUNTED_NOUN.sub(lambda noun: noun[0] + cause, rest, count=1)

    def inserted(end: re.Match[str]) -> str:
        return f"{cause[:-1]}; " if cause and end[0] == " (" else cause + end[0]

    return _PHRASE_END.sub(inserted, rest, count=1)


def _is_amount(label: str) -> bool:
    return not label[0].isalpha() and AMOUNT.fullmatch(label) is not None


def _labels(labels: Sequence[str], positions: Sequence[int]) -> Variant:
    return tuple(labels[position] for position in positions)


def _with_last_unit(values: Sequence[str]) -> list[str]:
    """Leave out the unit of all amounts but the last, if they have the same."""
    matches = [match for match in map(SINGLE_AMOUNT.fullmatch, values) if match]
    if len(matches) < len(values) or len({match[2] for match in matches}) > 1:
        return list(values)
    return [*(match[1] for match in matches[:-1]), values[-1]]


def _either(values: Iterable[str]) -> str:
    *others, last = values
    if len(others) >= _MAX_VALUES:
        others[2:] = ["..."]
    return f"{', '.join(others)} or {last}" if others else last
