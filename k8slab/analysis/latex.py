"""Tables for LaTeX. They need only the package booktabs."""

from __future__ import annotations

import re
import unicodedata
from pathlib import Path
from typing import Any, Final

import pandas as pd

from k8slab._html import without_math
from k8slab._typography import typeset_flowing
from k8slab.files.output import write_text

_COMMANDS: Final = {
    **{character: f"\\{character}" for character in "&%$#_{}"},
    "\\": r"\textbackslash{}", "~": r"\textasciitilde{}", "^": r"\textasciicircum{}",
    "<": r"\textless{}", ">": r"\textgreater{}", "|": r"\textbar{}",
    # At the start of a row, these would be read as arguments of the preceding command.
    "[": "{[}", "*": "{*}",
    "−": "$-$", "×": r"$\times$", "±": r"$\pm$", "≤": r"$\le$", "≥": r"$\ge$", "\u00a0": "~",
    "†": r"\dag{}",
}  # fmt: skip
_GREEK: Final = re.compile(r"GREEK SMALL LETTER (?!OMICRON)([A-Z]+)")
# A caption is LaTeX. Outside commands, formulas and arguments, four characters can only be meant literally.
_CAPTION_PART: Final = re.compile(r"(\\.|\$[^$]*\$|(?<=\w)\{[^}%]*\})|([%&#_])")


def escape(text: object) -> str:
    r"""Return LaTeX that prints the text.

    >>> print(escape("gpu_50% of α"))
    gpu\_50\% of $\alpha$
    """
    escaped = "".join(map(_escape_character, typeset_flowing(str(text))))
    return re.sub(r"-(?=-)", "-{}", escaped)  # LaTeX would join the hyphens of an option into a dash


def _escape_character(character: str) -> str:
    if character in _COMMANDS:
        return _COMMANDS[character]
    if greek := _GREEK.fullmatch(unicodedata.name(character, "")):
        # Unicode spells the letter "LAMDA".
        return f"$\\{greek[1].lower().replace('lamda', 'lambda')}$"
    return character if character.isprintable() else " "


def latex_table(
    table: pd.DataFrame,
    path: str | Path | None,
    caption: str | None,
    label: str | None,
    *,
    text_columns: int = 1,
    note: str = "",
) -> str:
    """Return a frame of text as a booktabs table, and write it to `path` if that is given.

    The first `text_columns` columns are aligned left, and the others right. A `note` goes below the last row.
    """
    alignment = "l" * text_columns + "r" * (len(table.columns) - text_columns)
    heading, *rows = (" & ".join(map(escape, row)) + r" \\" for row in (table.columns, *table.to_numpy(object)))
    lines = [rf"\begin{{tabular}}{{{alignment}}}", r"\toprule", heading, r"\midrule", *rows, r"\bottomrule"]
    if note:
        lines.append(rf"\multicolumn{{{len(table.columns)}}}{{p{{0.9\linewidth}}}}{{\footnotesize {escape(note)}}} \\")
    lines.append(r"\end{tabular}")
    if caption is not None or label is not None:
        opening = [r"\begin{table}", r"\centering", rf"\caption{{{_escape_caption(caption or '')}}}"]
        label_lines = [] if label is None else [rf"\label{{{label}}}"]
        lines = [*opening, *label_lines, *lines, r"\end{table}"]
    text = "\n".join(lines) + "\n"
    if path is not None:
        write_text(path, text)
    return text


def _escape_caption(caption: str) -> str:
    return _CAPTION_PART.sub(lambda match: match[1] or f"\\{match[2]}", caption)


class TextTable(pd.DataFrame):
    """A frame of formatted text whose `to_latex` escapes special characters, unless `escape` is False."""

    @property
    def _constructor(self) -> type[TextTable]:
        return TextTable

    _repr_html_ = without_math(pd.DataFrame._repr_html_)

    def to_latex(self, *args: Any, **options: Any) -> Any:
        """Call `pandas.DataFrame.to_latex` on the escaped text."""
        frame = pd.DataFrame(self)
        if options.get("escape") is not False:
            frame = frame.map(_escape_text).rename(columns=_escape_text, index=_escape_text)
            frame = frame.rename_axis(index=_escape_text)
            if options.get("columns") is not None:
                options["columns"] = list(map(_escape_text, options["columns"]))
        return frame.to_latex(*args, **{**options, "escape": False})


def _escape_text(value: Any) -> Any:
    return escape(value) if isinstance(value, str) else value
