"""A frame whose cells hold sentences."""

from typing import Final

import pandas as pd

from k8slab._typography import typeset_html

# A notebook aligns cells right, and reads text between dollar signs as a formula.
_OPENING: Final = '<div class="tex2jax_ignore mathjax_ignore">'
_CELL: Final = '<td style="text-align: left; vertical-align: top">'


class ProseTable(pd.DataFrame):
    """A frame that a notebook shows without shortening its texts."""

    @property
    def _constructor(self) -> type[ProseTable]:
        return ProseTable

    def _repr_html_(self) -> str | None:
        with pd.option_context("display.max_colwidth", None, "display.colheader_justify", "left"):
            html: str | None = super()._repr_html_()
        return html and f"{_OPENING}{typeset_html(html).replace('<td>', _CELL)}</div>"
