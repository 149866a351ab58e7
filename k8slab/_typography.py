"""Typographic symbols for HTML, LaTeX and plots. Plain text is written in ASCII, which every stream can print."""

import re
from collections.abc import Iterable
from html import escape
from typing import Final

# The words that stand beside a number in k8slab's sentences. After any other word, a number may be part of a name.
_PROSE_WORDS: Final = (
    "about|after|against|and|are|at|before|between|by|every|for|from|in|is|later|least|mean|most|of|on|or|over|per|than|"
    "to|took|under|was|were|with|within"
)
# What precedes one of k8slab's numbers. The look-behinds leave the arguments in a call such as `f(-1)` or
# `f({"a": -1})`, which readers may copy.
_OPENING: Final = rf"(?P<opening>^\s*|\n\s*|(?<!\w)\(|(?<![\"'])[,:;.=%)] |(?<!\S)(?i:{_PROSE_WORDS}|[\d,.]+) )"
# A symbol is recognized only as a word of its own beside such a number, so "node-1", "tier -1" and "2 x 4 GPUs" stay.
_RULES: Final = (
    (rf"{_OPENING}-(?=\d)", r"\g<opening>−"),
    (r"(?<!\S)\+/-(?= \d)", "±"),
    (r"(?<=\w )x(?= [\d,.]+ (?:/|seeds?\b))", "×"),
    (r"(?<=\bp )(?:<|&lt;)=(?= \d)", "≤"),
    (rf"{_OPENING}(?P<number>[+−]?[\d,.]+ )us(?![\w-]| (?!{_PROSE_WORDS})[A-Za-z])", r"\g<opening>\g<number>µs"),
    (r"(?<!\S)\(\*\)(?![^\s,.])", "†"),
    (r"(?<=Dolan and )More\b", "Moré"),
)
# A measured value before its unit, in a sentence or as a whole cell.
_BEFORE_UNIT: Final = re.compile(r"(\d\.\d+(?= (?:%|pp\b|ms\b))|^[+−]?\d[\d,]*\.\d+(?= [^\s(]+$)) ")
_HTML_PART: Final = re.compile(r"<(pre|code|script|style)\b.*?</\1>|<[^>]*>|(?P<text>[^<]+)", re.DOTALL)


def typeset(text: str) -> str:
    """Replace the ASCII forms of k8slab's symbols with the typographic ones.

    >>> typeset("node-1: -0.5 +/- 2 (-3 to 1), p <= 0.05")
    'node-1: −0.5 ± 2 (−3 to 1), p ≤ 0.05'
    """
    for pattern, symbol in _RULES:
        text = re.sub(pattern, symbol, text)
    return text


def typeset_flowing(text: str) -> str:
    """Typeset a text whose lines a browser or LaTeX will break, and keep each value on one line with its unit."""
    return _BEFORE_UNIT.sub("\\1\u00a0", typeset(text))


def typeset_html(html: str, names: Iterable[object] = ()) -> str:
    """Typeset the text of a page or fragment, except for its code, scripts and styles, and the user's `names`.

    >>> typeset_html("<td>new (*)</td><td>old (*)</td>", ["new (*)", -1])
    '<td>new (*)</td><td>old †</td>'
    """
    at_risk = {escape(name, quote=False) for name in names if isinstance(name, str) and typeset(name) != name}
    spellings = "|".join(map(re.escape, sorted(at_risk, key=len, reverse=True))) or "(?!)"
    around_names = re.compile(rf"(?<![\w.])({spellings})(?!\w|\.\d)")

    def typeset_text(text: str) -> str:
        parts = around_names.split(text)
        parts[::2] = map(typeset_flowing, parts[::2])
        return "".join(parts)

    return _HTML_PART.sub(lambda part: typeset_text(part[0]) if part["text"] else part[0], html)


def plain_sentence(text: str) -> str:
    """Convert the symbols beside the numbers of a sentence that a release before 0.8.0 stored.

    >>> plain_sentence("8×A100 took 5 µs, with p ≤ 0.05")
    '8×A100 took 5 us, with p <= 0.05'
    """
    forms = {"\u00a0": " ", "≤": "<=", "µ": "u", "−": "-"}
    return re.sub(r"(?<=\d)\xa0|(?<=\bp )≤|(?<=\d )µ(?=s\b)|(?<!\w)−(?=\d)", lambda found: forms[found[0]], text)
