"""Terminal output in which names stay plain text."""

import json
import math
import re
import sys
from pathlib import Path
from typing import Any, Final

from rich.console import Console
from rich.status import Status
from rich.table import Table
from rich.text import Text
lazy import pandas as pd

_CONTROL: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def plain(text: object) -> Text:
    """Return text that rich prints literally: no markup, no emoji codes and no terminal control characters."""
    return Text(_CONTROL.sub(lambda match: f"\\x{ord(match[0]):02x}", str(text)))


def print_message(message: str, label: str = "", style: str = "bold") -> None:
    """Print a message on stderr, after an optional label such as "error: "."""
    Console(stderr=True).print(Text.assemble((label, style), plain(message)), soft_wrap=True)


def warn(message: Warning | str, *_: object, **__: object) -> None:
    """Print a warning without its source location. Has the signature of `warnings.showwarning`."""
    print_message(str(message), "warning: ")


def report_spinner() -> Status:
    """Show a spinner on stderr for the duration of a `with` block."""
    return Console(stderr=True).status("rendering the report ...", spinner="line")  # ASCII suits every encoding


def print_table(cells: pd.DataFrame, text_columns: int = 1) -> None:
    """Print a frame of text. The first `text_columns` columns are aligned left, and the others right."""
    console = Console()
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0))
    for position, heading in enumerate(cells.columns):
        table.add_column(plain(heading), justify="left" if position < text_columns else "right", no_wrap=True)
    for row in cells.itertuples(index=False):
        table.add_row(*map(plain, row))
    # Rich would otherwise cut names and numbers short in a narrow terminal or a pipe.
    table.width = console.measure(table, options=console.options.update_width(1000)).maximum
    console.print(table, crop=False)


def print_json(**document: Any) -> None:
    """Print the output of --json. Frames become lists of rows, paths become text, and NaN and infinity become null."""
    print(json.dumps(_json_value(document), indent=2))


def _json_value(value: Any) -> Any:
    if hasattr(value, "iloc"):
        value = value.to_dict("records")
    if isinstance(value, dict):
        return {key: _json_value(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return list(map(_json_value, value))
    if isinstance(value, float) and not math.isfinite(value):
        return None
    return str(value) if isinstance(value, Path) else value


def show_answer(answer: str) -> None:
    """Print the conclusion of a run."""
    Console().print(plain(f"\n{answer}"))


def show_paths(report: Path | None, explorer: Path | None = None) -> None:
    """Print the paths of a run's report and explorer."""
    console = Console()
    if report is not None:
        console.print(Text.assemble("\nReport: ", (plain(report).plain, "bold")), soft_wrap=True)
    if explorer is not None:
        console.print(Text.assemble("Explorer: ", (plain(explorer).plain, "bold")), soft_wrap=True)


def print_file(text: str) -> None:
    """Print the content of a file. Redirected output is UTF-8, like every other file that k8slab writes."""
    if sys.stdout.isatty():
        text = plain(text).plain
    elif hasattr(sys.stdout, "reconfigure"):
        sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")
    sys.stdout.write(text)
    sys.stdout.flush()
