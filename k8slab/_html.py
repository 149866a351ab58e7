"""The small HTML tables that objects show in notebooks."""

from collections.abc import Callable, Container, Iterable, Sequence
from functools import wraps
from html import escape

from k8slab._typography import typeset_html


def without_math[**P](render: Callable[P, str]) -> Callable[P, str]:
    """Typeset the HTML that a function returns, and keep a notebook from reading formulas between its dollar signs.

    The `_users_names` of the first argument stay as they are.
    """

    @wraps(render)
    def marked(*args: P.args, **keywords: P.kwargs) -> str:
        html = render(*args, **keywords)
        if not html:  # pandas returns None if its HTML display is turned off.
            return html
        html = typeset_html(html, getattr(args[0], "_users_names", ()) if args else ())
        return f'<div class="tex2jax_ignore mathjax_ignore">{html}</div>' if "$" in html else html

    return marked


class Code(str):
    """The text of a cell that is shown as code."""


@without_math
def plain_table(rows: Iterable[Sequence[object]], *, head: Sequence[str] = (), left: Container[int] = ()) -> str:
    """Return a table whose cells are escaped. Notebooks align cells to the right, so `left` lists the text columns.

    >>> plain_table([("a<b", 1)], left=[0])
    "<table><tr><td style='text-align:left'>a&lt;b</td><td>1</td></tr></table>"
    >>> plain_table([[Code("x")]], head=["name"])
    '<table><tr><th>name</th></tr><tr><td><code>x</code></td></tr></table>'
    """
    lines = ["".join(f"<th>{escape(name)}</th>" for name in head)] if head else []
    for row in rows:
        lines.append("".join(_cell(value, is_left=column in left) for column, value in enumerate(row)))
    return "<table>" + "".join(f"<tr>{line}</tr>" for line in lines) + "</table>"


@without_math
def card(title: str, rows: Iterable[tuple[str, str]], note: str = "") -> str:
    """Return a title, a table of labels and values, and a note in smaller type."""
    below = f"<div style='opacity:.7;font-size:.85em;max-width:48em'>{escape(note)}</div>" if note else ""
    return f"<div><b>{escape(title)}</b>{plain_table(rows, left=(0, 1))}{below}</div>"


def _cell(value: object, *, is_left: bool) -> str:
    text = escape(str(value))
    if isinstance(value, Code):
        text = f"<code>{text}</code>"
    style = " style='text-align:left'" if is_left else ""
    return f"<td{style}>{text}</td>"
