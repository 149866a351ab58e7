"""Tables for LaTeX. They need only the package booktabs."""

import re
import textwrap
import unicodedata
from collections.abc import Sequence
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Any, Final

import pandas as pd

from k8slab._html import without_math
from k8slab._typography import typeset_flowing
from k8slab.analysis.plotting.paper_sizes import width_inches
from k8slab.errors import InputError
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
_POINTS_PER_INCH: Final = 72.27
_ESTIMATED_FONT: Final = 8
# An estimate may fall short by this factor.
_ESTIMATE_MARGIN: Final = 1.03
# The height that a page leaves for the rows, and the number of lines that the headings and rules of a block take.
_ROWS_POINTS: Final = 450
_HEADING_LINES: Final = 4
# The font size and the most characters on a line of a cell, for a table that does not fit otherwise.
_NARROW_LAYOUTS: Final = ((8, 26), (7, 16), (6, 12))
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
    width: str | float | None = None,
) -> str:
    """Return a frame of text as a booktabs table, and write it to `path` if that is given.

    The first `text_columns` columns are aligned left, and the others right. A `note` goes below the last row.
    """
    if width is not None:
        keys = [("", name) if number < text_columns else (name, "") for number, name in enumerate(table.columns)]
        block = pd.DataFrame(table.to_numpy(str), [""] * len(table), pd.MultiIndex.from_tuples(keys))
        return grouped_latex([block], path, caption, label, note, width)
    alignment = "l" * text_columns + "r" * (len(table.columns) - text_columns)
    heading, *rows = (" & ".join(map(escape, row)) + r" \\" for row in (table.columns, *table.to_numpy(object)))
    lines = [rf"\begin{{tabular}}{{{alignment}}}", r"\toprule", heading, r"\midrule", *rows, r"\bottomrule"]
    if note:
        lines.append(rf"\multicolumn{{{len(table.columns)}}}{{p{{0.9\linewidth}}}}{{\footnotesize {escape(note)}}} \\")
    return _written([*lines, r"\end{tabular}"], "table", path, caption, label)


def grouped_latex(
    blocks: Sequence[pd.DataFrame],
    path: str | Path | None,
    caption: str | None,
    label: str | None,
    note: str,
    width: str | float | None = None,
) -> str:
    """Return tables with two levels of headings, one below the other and in small print, as one box.

    The columns without a group are aligned left. Rows with different values in the index are set apart. With a
    `width`, the blocks are formed anew, and the font size does not depend on the document.
    """
    opening = r"{\footnotesize"
    size = _ESTIMATED_FONT
    limit = PAGE_POINTS
    if width is not None:
        limit = int(width_inches(width) * _POINTS_PER_INCH)
        blocks, size = _fitted(blocks, limit)
        opening = rf"\noindent{{\fontsize{{{size}}}{{{size + 1}}}\selectfont"
    points = min(max(map(grouped_points, blocks)) * size / _ESTIMATED_FONT, limit)
    lines = [rf"{opening}\setlength{{\tabcolsep}}{{{_CELL_PADDING}pt}}%", r"\begin{tabular}{@{}l@{}}"]
    for block in blocks:
        lines += [r"\addlinespace", *_grouped_lines(block)]
    note_width = min(max(points, _COLUMN_POINTS), limit)
    lines += [r"\addlinespace", rf"\parbox{{{note_width:.0f}pt}}{{{escape(note)}}}", r"\end{tabular}}"]
    return _written(lines, "table*" if points > _COLUMN_POINTS else "table", path, caption, label)


def _fitted(blocks: Sequence[pd.DataFrame], limit: int) -> tuple[list[pd.DataFrame], int]:
    """Return the columns in blocks of at most `limit` points, and the font size. Raises InputError if none fits."""
    key_count = blocks[0].columns.get_level_values(0).tolist().count("")
    table = pd.concat([blocks[0], *(block.iloc[:, key_count:] for block in blocks[1:])], axis="columns")

    def packed(cells: pd.DataFrame, counts: Sequence[int], size: int) -> list[pd.DataFrame]:
        """Fill each block with as many of the groups, which have `counts` columns, as fit. Empty if one does not."""
        found: list[pd.DataFrame] = []
        keys = list(range(key_count))
        start = key_count
        for begin, end in pairwise(accumulate(counts, initial=key_count)):
            extended, alone = (cells.iloc[:, [*keys, *range(first, end)]] for first in (start, begin))
            room = limit / _ESTIMATE_MARGIN * _ESTIMATED_FONT / size
            if grouped_points(extended) <= room:
                found[-1:] = [extended]
            elif grouped_points(alone) <= room:
                found.append(alone)
                start = begin
            else:
                return []
        return found

    counts = [len(columns) for heading, columns in _groups(table) if heading] or [0]
    if whole := [(found, size) for size in (10, 9, 8) if (found := packed(table, counts, size))]:
        # Choose the largest font with the fewest blocks. A table that may be too tall gets the smallest font.
        found, size = min(whole, key=lambda layout: len(layout[0]))
        is_tall = len(found) * (len(table) + _HEADING_LINES) * (size + 1) > _ROWS_POINTS
        return whole[-1] if is_tall else (found, size)
    for size, line in _NARROW_LAYOUTS:
        wrapped = table.map(textwrap.fill, width=line)
        if found := packed(wrapped, counts, size) or packed(wrapped, [1] * sum(counts), size):
            return found, size
    raise InputError(f"the table does not fit into {limit / _POINTS_PER_INCH:.2g} inches. Pass a larger width")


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
            cells.append(_latex_cells(column) if heading else list(map(_stacked, column)))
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


def _stacked(cell: str) -> str:
    """Return a cell, which may have several lines, as LaTeX."""
    lines = r" \\ ".join(map(escape, cell.split("\n")))
    return rf"\begin{{tabular}}[t]{{@{{}}l@{{}}}}{lines}\end{{tabular}}" if "\n" in cell else lines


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
        texts.append(before + _stacked(cell) + after)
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
    groups: list[tuple[str, _Columns]] = []
    for (heading, name), column in table.items():
        if not groups or groups[-1][0] != heading or name in groups[-1][1]:
            groups.append((heading, {}))
        groups[-1][1][name] = column.tolist()
    return groups


def _group_points(columns: _Columns) -> float:
    """Estimate the width of some columns with their padding."""
    texts = ([name, *map(str.__add__, _indents(cells), cells, strict=False)] for name, cells in columns.items())
    return sum(max(map(_points, column)) + 2 * _CELL_PADDING for column in texts)


def _points(text: str) -> float:
    """Estimate the width of a text's longest line. A hyphen is narrower than a minus sign."""
    lines = re.sub(r"-(?!\d)", ".", text).split("\n")
    return max(sum(_WIDTHS.get(character, _CHARACTER_POINTS) for character in line) for line in lines)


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
