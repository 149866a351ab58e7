"""Where each variant stands in the figure of a question: its position, its series and its panel."""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np
lazy from matplotlib.axes import Axes

from k8slab.analysis.trials.labels import label_text, readable_combination
from k8slab.domain.arrays import Floats
lazy from k8slab.analysis.trials.contrast import Contrast

_MAX_ROWS: Final = 30
_MAX_SERIES: Final = 12
_MAX_PANELS: Final = 6


class Layout(NamedTuple):
    """The place of each variant in a figure. The sequences are indexed by the number of a variant.

    parameter : the numeric parameter on the x axis. Without one, the figure is turned and has a row for each tick
    scale     : the value of that parameter
    ticks     : the label of its position
    series    : its entry in the legend
    panels    : the title of its panel
    shown     : the numbers of the variants for which there is room
    """

    parameter: str
    scale: Floats | None
    ticks: Sequence[str]
    series: Sequence[str]
    panels: Sequence[str]
    shown: list[int]

    def legend_title(self, contrast: Contrast) -> str:
        """Return the parameter of a grid whose values are the series, or "" unless there is exactly one."""
        for name, values in contrast.trials.built_keys.items():
            entries = [entry.removeprefix(f"{name}=") for entry in self.series]
            if contrast.trials.pairwise and entries == list(map(label_text, values)):
                return str(name)
        return ""

    def distinct(self, labels: Sequence[str]) -> list[str]:
        """Return the distinct ticks, series or panels of the shown variants."""
        return list(dict.fromkeys(labels[variant] for variant in self.shown))


def layout_of(contrast: Contrast) -> Layout:
    """Put a numeric parameter on the x axis if there is one. Otherwise, the names or the conditions are rows."""
    pairing = contrast.pairing
    keys = contrast.trials.built_keys
    counts = {name: keys[name].nunique() for name in (*pairing.compared, *pairing.given)}
    numeric = [name for name, count in counts.items() if count > 1 and pairing.scale(name) is not None]
    if not numeric:
        rows, series = contrast.short_names, contrast.conditions
        if len(set(series)) >= len(set(rows)):
            rows, series = series, rows
        shown = _with_room(contrast, (rows, _MAX_ROWS), (series, _MAX_SERIES))
        if rows is contrast.short_names:  # The baselines come first, and then the best variants.
            ranked = [variant for group in contrast.groups() for variant in group]
            shown.sort(key=lambda variant: ranked.index(variant) if variant in ranked else -1)
        return Layout("", None, rows, series, [""] * len(keys), shown)

    def described(parameters: Sequence[str]) -> list[str]:
        return [readable_combination({name: row[name] for name in parameters}) for row in records]

    records = [dict(zip(keys, row, strict=True)) for row in keys.astype(object).to_numpy()]
    # Example: a grid of policy, load (30, 60, 90) and zones (1, 3) has the baseline {"policy": "fgd"}. Then policy
    # is `compared`, and load and zones are `given`. Load goes on the x axis, because two values make no curve. That
    # leaves a series for each policy, and a panel for each number of zones. With the baseline {"load": 30}, nothing
    # else is `compared`, so the first of `given`, policy, makes the series, and the rest make the panels.
    x = max(numeric, key=lambda name: (counts[name] > 2, name in pairing.compared, counts[name]))
    compared = [name for name in pairing.compared if name != x and counts[name] > 1]
    given = [name for name in pairing.given if name != x]
    series = contrast.short_names if x in pairing.given else described(compared or given[:1])
    panels = described(given if compared or x in pairing.given else given[1:])
    shown = _with_room(contrast, (panels, _MAX_PANELS), (series, _MAX_SERIES))
    return Layout(x, pairing.scale(x), [label_text(row[x]) for row in records], series, panels, shown)


def _with_room(contrast: Contrast, *limits: tuple[Sequence[str], int]) -> list[int]:
    """Return the variants that remain if each kind of label keeps only its values with the largest differences."""
    sizes = contrast.gaps["mean"].abs().fillna(0).to_numpy()
    shown = list(range(len(sizes)))
    for labels, limit in limits:
        by_size = sorted(shown, key=lambda variant: -sizes[variant])
        # The label of a baseline comes directly before that of its variant.
        ordered = [labels[number] for variant in by_size for number in (contrast.baselines[variant], variant)]
        kept = list(dict.fromkeys(ordered))[:limit]
        shown = [variant for variant in shown if labels[variant] in kept]
    return shown


def spread_values(ax: Axes, values: Floats) -> bool:
    """Make the x axis logarithmic if the values, apart from 0, are spaced geometrically. Return whether they are."""
    positive = values[values > 0]
    if values.min() < 0 or not len(positive) or not is_geometric(positive):
        return False
    if values.min() > 0:
        ax.set_xscale("log")
    else:
        ax.set_xscale("symlog", linthresh=positive.min(), linscale=0.5)
    return True


def is_geometric(values: Floats) -> bool:
    """Return whether positive values would crowd at one end of a linear axis."""
    # Evenly spaced values would have their median near half of the maximum.
    return bool(values.min() > 0 and values.max() >= 30 * values.min() and np.median(values) < values.max() / 4)
