"""Typographic symbols for HTML, LaTeX and plots. Plain text is written in ASCII, which every stream can print."""

import re
from typing import Final

# A symbol is recognized only as a word of its own beside a number, so names such as "node-1" and "8xA100" stay.
_RULES: Final = (
    # The look-behinds leave the arguments in a call such as `f(-1)` or `f({"a": -1})`, which readers may copy.
    (r"(?<![^\s(])(?<!\w\()(?<![\"']: )-(?=\d)", "−"),
    (r"(?<!\S)\+/-(?= \d)", "±"),
    (r"(?<=\w )x(?= \d)", "×"),
    (r"(?<=\bp )(?:<|&lt;)=(?= \d)", "≤"),
    (r"(?<=\d )us(?![\w-])", "µs"),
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


def typeset_html(html: str) -> str:
    """Typeset the text of a page or fragment, except for its code, scripts and styles."""
    return _HTML_PART.sub(lambda part: typeset_flowing(part[0]) if part["text"] else part[0], html)


def plain_sentence(text: str) -> str:
    """Convert the symbols beside the numbers of a sentence that a release before 0.8.0 stored.

    >>> plain_sentence("8×A100 took 5 µs, with p ≤ 0.05")
    '8×A100 took 5 us, with p <= 0.05'
    """
    forms = {"\u00a0": " ", "≤": "<=", "µ": "u", "−": "-"}
    return re.sub(r"(?<=\d)\xa0|(?<=\bp )≤|(?<=\d )µ(?=s\b)|(?<!\w)−(?=\d)", lambda found: forms[found[0]], text)
