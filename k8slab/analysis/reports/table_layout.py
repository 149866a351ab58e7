"""Fit the tables of a report to the width of its page. A report has no scripts, so widths are estimated from text."""

from collections.abc import Sequence
from typing import Final

# These sizes follow templates/style.html, with the digits of a wide font and a window of 1,100 pixels.
_PAGE_PIXELS: Final = 1040
_CHARACTER_PIXELS: Final = 9.2
_PADDING_PIXELS: Final = 18
_WRAPPED_CELL_PIXELS: Final = 200
_MAX_UNWRAPPED_CHARACTERS: Final = 32


def is_long(cell: object) -> bool:
    """Return whether a cell has the class `long`, which wraps anywhere. Other cells stay on one line."""
    return len(str(cell)) > _MAX_UNWRAPPED_CHARACTERS


def has_long_word(cell: object) -> bool:
    """Return whether a text that wraps at its spaces needs the class `long` too."""
    return any(map(is_long, str(cell).split(" ")))


def column_groups(headings: Sequence[object], rows: Sequence[Sequence[object]]) -> list[list[int]]:
    """Return the column numbers of each of the tables that together show a wide one. Each repeats the key columns."""
    # A heading wraps between its words.
    widths = [
        max(map(_cell_pixels, ["", *str(heading).split(" "), *(row[column] for row in rows)]))
        for column, heading in enumerate(headings)
    ]
    keys = list(range(_key_count(rows, widths)))
    groups = [keys.copy()]
    for column in range(len(keys), len(widths)):
        if sum(widths[shown] for shown in groups[-1]) + widths[column] > _PAGE_PIXELS:
            groups.append(keys.copy())
        groups[-1].append(column)
    return groups


def _key_count(rows: Sequence[Sequence[object]], widths: Sequence[float]) -> int:
    """Return the fewest leading columns that tell the rows apart, as far as they leave room for another column."""
    texts = {tuple(map(str, row)) for row in rows}
    count = 1
    while len({row[:count] for row in texts}) < len(texts):
        if sum(widths[: count + 1]) + max(widths[count + 1 :], default=0) > _PAGE_PIXELS:
            break
        count += 1
    return count


def _cell_pixels(cell: object) -> float:
    return _PADDING_PIXELS + (_WRAPPED_CELL_PIXELS if is_long(cell) else _CHARACTER_PIXELS * len(str(cell)))
