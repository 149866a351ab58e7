"""Tables for LaTeX. They need only the package booktabs."""

from __future__ import annotations

import re
import textwrap
import unicodedata
from collections.abc import Sequence
from itertools import groupby
from pathlib import Path
from typing import Any, Final

import pandas as pd

from k8slab._html import without_math
from k8slab._typography import typeset_flowing
from k8slab.files.output import write_text

# The cells of some columns, by name.
_Columns = dict[str, list[str]]

_COMMANDS: Final = {
    **{character: f"\\{character}" for character in "&%$#_{}"},
    "\\": r"\textbackslash{}", "~": r"\textasciitilde{}", "^": r"\textasciicircum{}",
    "<": r"\textless{}", ">": r"\textgreater{}", "|": r"\textbar{}",
    # At the start of a row, these would be read as arguments of the preceding command.
    "[": "{[}", "*": "{*}",
    "−": "$-$", "×": r"$\times$", "±": r"$\pm$", "≤": r"$\le$", "≥": r"$\ge$", "\u00a0": "~",
    "†": r"\dag{}",
}  # fmt: skip
# In TeX points: both columns and one column of a paper, and the space on either side of a cell of a grouped table.
PAGE_POINTS: Final = 505
_COLUMN_POINTS: Final = 240
_CELL_PADDING: Final = 3
# The further space between two groups.
_GROUP_GAP: Final = 5
# The widths of characters in Computer Modern at 8 points. A digit and an average letter take `_CHARACTER_POINTS`.
_CHARACTER_POINTS: Final = 4.3
_WIDTHS: Final = {
    **dict.fromkeys(" .,;il", 2.6),
    **dict.fromkeys("()tfr", 3.3),
    **dict.fromkeys("+-=%mwABCDEFGHKLMNOPQRSTUVWXYZ", 6.7),
}
# The sign of a cell, and its digits before the decimal point.
_WHOLE_PART: Final = re.compile(r"([-+]?)([\d,]*)")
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
    return _written([*lines, r"\end{tabular}"], "table", path, caption, label)


def grouped_latex(
    blocks: Sequence[pd.DataFrame], path: str | Path | None, caption: str | None, label: str | None, note: str
) -> str:
    """Return tables with two levels of headings, one below the other and in small print, as one box.

    The columns without a group are aligned left. Rows with different values in the index are set apart.
    """
    width = min(max(map(grouped_points, blocks)), PAGE_POINTS)
    lines = [rf"{{\footnotesize\setlength{{\tabcolsep}}{{{_CELL_PADDING}pt}}%", r"\begin{tabular}{@{}l@{}}"]
    for block in blocks:
        lines += [r"\addlinespace", *_grouped_lines(block)]
    note_width = max(width, _COLUMN_POINTS)
    lines += [r"\addlinespace", rf"\parbox{{{note_width:.0f}pt}}{{{escape(note)}}}", r"\end{tabular}}"]
    return _written(lines, "table*" if width > _COLUMN_POINTS else "table", path, caption, label)


def _grouped_lines(table: pd.DataFrame) -> list[str]:
    alignment = ""
    headings = []
    rules: list[str] = []
    names = []
    cells: list[list[str]] = []
    for heading, columns in _groups(table):
        # An empty column sets a group apart. It takes the place of the padding on one side.
        if heading:
            gap = _GROUP_GAP if rules else 0
            alignment += rf"@{{}}p{{{gap + _CELL_PADDING}pt}}@{{\hspace{{{_CELL_PADDING}pt}}}}"
            headings.append("")
            names.append("")
            cells.append([""] * len(table))
        start = len(cells)
        for name, column in columns.items():
            is_indented = any(" (" in cell for cell in column) and bool(heading)
            alignment += "r" if heading and not is_indented else "l"
            names.append(rf"\multicolumn{{1}}{{@{{}}c}}{{{escape(name)}}}" if is_indented else escape(name))
            cells.append(_latex_cells(column) if heading else list(map(escape, column)))
        stacked = r" \\ ".join(map(escape, _wrapped_heading(heading, _group_points(columns))))
        headings.append(rf"\multicolumn{{{len(cells) - start}}}{{@{{}}c}}{{\shortstack{{{stacked}\strut}}}}")
        rules += [rf"\cmidrule(r{{{_CELL_PADDING}pt}}){{{start + 1}-{len(cells)}}}"] if heading else []
    lines = [rf"\begin{{tabular}}{{@{{}}{alignment}}}", r"\toprule", " & ".join(headings) + r" \\", " ".join(rules)]
    lines += [" & ".join(names) + r" \\", r"\midrule"]
    for number, row in enumerate(zip(*cells, strict=True)):
        if number and table.index[number] != table.index[number - 1]:
            lines.append(r"\addlinespace")
        lines.append(" & ".join(row) + r" \\")
    return [*lines, r"\bottomrule", r"\end{tabular} \\"]


def _indents(cells: Sequence[str]) -> list[str]:
    """Return the invisible characters that align a column with intervals at its decimal points. Others need none."""
    if not any(" (" in cell for cell in cells):
        return [""] * len(cells)
    parts = [_WHOLE_PART.findall(cell)[0] for cell in cells]
    longest = max((digits for _, digits in parts), key=len)
    any_sign = "+" * any(sign for sign, _ in parts)
    return [("" if sign else any_sign) + longest[: -len(digits)] if digits else "" for sign, digits in parts]


def _latex_cells(cells: Sequence[str]) -> list[str]:
    """Return a column of numbers as LaTeX. If it has stars, its other cells leave room for one."""
    has_stars = any(cell.endswith("*") for cell in cells)
    texts = []
    for cell, indent in zip(cells, _indents(cells), strict=True):
        before = rf"\phantom{{{indent}}}" if indent else ""
        after = r"\phantom{*}" if has_stars and cell and not cell.endswith("*") else ""
        texts.append(before + escape(cell) + after)
    return texts


def grouped_points(table: pd.DataFrame) -> float:
    """Estimate the width of a block of `grouped_latex`, in TeX points."""
    total = -float(_CELL_PADDING + _GROUP_GAP)  # The table has no padding on its left, and its first group no gap.
    for heading, columns in _groups(table):
        points = _group_points(columns)
        lines = _wrapped_heading(heading, points)
        total += max(points, *(_points(line) + 2 * _CELL_PADDING for line in ["", *lines])) + _GROUP_GAP * bool(heading)
    return total


def _groups(table: pd.DataFrame) -> list[tuple[str, _Columns]]:
    """Return the heading and the columns of each group."""
    grouped = groupby(table.columns, key=lambda key: key[0])
    return [(heading, {name: table[heading, name].tolist() for _, name in keys}) for heading, keys in grouped]


def _group_points(columns: _Columns) -> float:
    """Estimate the width of some columns with their padding."""
    texts = ([name, *map(str.__add__, _indents(cells), cells)] for name, cells in columns.items())
    return sum(max(map(_points, column)) + 2 * _CELL_PADDING for column in texts)


def _points(text: str) -> float:
    """Estimate the width of a text. A hyphen is narrower than a minus sign."""
    characters = re.sub(r"-(?!\d)", ".", text)
    return sum(_WIDTHS.get(character, _CHARACTER_POINTS) for character in characters)


def _wrapped_heading(heading: str, points: float) -> list[str]:
    return textwrap.wrap(heading, max(int(points / _CHARACTER_POINTS), 12), break_long_words=False)


def _written(lines: list[str], kind: str, path: str | Path | None, caption: str | None, label: str | None) -> str:
    """Return the lines of a table, in a float of this kind if it has a caption or a label, and write them to `path`."""
    if caption is not None or label is not None:
        opening = [rf"\begin{{{kind}}}", r"\centering", rf"\caption{{{_escape_caption(caption or '')}}}"]
        label_lines = [] if label is None else [rf"\label{{{label}}}"]
        lines = [*opening, *label_lines, *lines, rf"\end{{{kind}}}"]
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
