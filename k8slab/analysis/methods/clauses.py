"""The parts of a methods paragraph. Each states one setting, so that a study can merge those of its variants."""

import re
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from k8slab.units import joined

_UNIT: Final = r" (?:(?:[mun]?s|min|h|d|cores?|[KMGT]iB)\b|%)"
_WORD_WITH_DIGIT: Final = rf"-?\w*\d(?:[.,]?\w)*(?:{_UNIT})?"
# A word with a digit, or several of them, as in "1,700", "1 min 30 s" and "200 to 400 ms".
AMOUNT_PATTERN: Final = rf"{_WORD_WITH_DIGIT}(?: (?:to )?{_WORD_WITH_DIGIT})*"
# The end of a name such as "node-7" is no amount.
AMOUNT: Final = re.compile(rf"(?<![\w.-])({AMOUNT_PATTERN})")
# One number, and its unit if it has one.
SINGLE_AMOUNT: Final = re.compile(rf"(-?\d[\d,]*(?:\.\d+)?)((?:{_UNIT})?)")
_PARENTHESES: Final = re.compile(r"\([^()]*\)")
_DURATION_PART: Final = re.compile(r"(?<![\w.])([\d,]*\.?\d+)(ns|us|ms|s|m|h|d)\b")
_DATA_HASH: Final = re.compile(r", sha256 \w+")


class Clause(NamedTuple):
    """One setting in words.

    opening    : the subject and the verb that it shares with others, as in "the Deployment web had". If this is empty,
                 the text is a whole sentence without its period
    name       : what identifies the setting among those with the same opening, whatever its value
    text       : the words for the setting, as in "3 replicas"
    is_default : whether it is stated only if another variant changes the setting
    content    : a hash of the data that the text only summarizes
    remark     : what a study adds in parentheses after it has merged the texts
    """

    opening: str
    name: str
    text: str
    is_default: bool = False
    content: str = ""
    remark: str = ""


def clause(opening: str, name: str, text: str, *, is_default: bool = False) -> Clause:
    """Return a clause whose text lacks the hashes of data. The checksum of the paragraph covers them."""
    return Clause(opening, name, _DATA_HASH.sub("", text), is_default, "".join(_DATA_HASH.findall(text)))


def statements(sentences: Iterable[str]) -> list[Clause]:
    """Return a clause for each sentence that is not empty."""
    return [clause("", "", sentence.removesuffix(".")) for sentence in sentences if sentence]


def clause_sentences(clauses: Iterable[Clause]) -> list[str]:
    """Write the clauses that are not defaults.

    >>> clause_sentences([Clause("web had", "replicas", "3 replicas"), Clause("web had", "priority", "priority 5")])
    ['Web had 3 replicas and priority 5.']
    """
    sentences = []
    for opening, group in groupby((one for one in clauses if not one.is_default), key=lambda one: one.opening):
        texts = [one.text for one in group]
        sentences += [listing(opening, texts)] if opening else [f"{text}." for text in texts]
    return sentences


def listing(opening: str, texts: Sequence[str]) -> str:
    """Return a sentence that lists some texts. Texts that are lists themselves get stronger separators."""
    *others, last = texts
    outside = [_PARENTHESES.sub("", text) for text in texts]
    separator = "; " if len(others) > 1 and any(", " in text for text in outside) else ", "
    is_plain = separator == ", " and not any(" and " in text for text in outside)
    items = joined(texts) if is_plain or not others else f"{separator.join(others)}{separator}and {last}"
    return f"{opening[0].upper()}{opening[1:]} {items}."


def with_si_units(text: str) -> str:
    """Write the durations in a text with SI symbols, because "30m" is Kubernetes' notation.

    >>> with_si_units("1h 30m"), with_si_units("338.2177012s")
    ('1 h 30 min', '338.218 s')
    """

    def written(match: re.Match[str]) -> str:
        return f"{float(match[1].replace(',', '')):,.6g} {'min' if match[2] == 'm' else match[2]}"

    return _DURATION_PART.sub(written, text)


def continued(sentence: str) -> str:
    """Return a sentence as it follows an introductory phrase. A name such as PreVote keeps its capital."""
    first_word = sentence.partition(" ")[0]
    return sentence[0].lower() + sentence[1:] if first_word.istitle() else sentence
