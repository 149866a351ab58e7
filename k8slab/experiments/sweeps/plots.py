"""Plots of a sweep: a metric against one parameter, or against two."""

from collections.abc import Mapping, Sequence
from itertools import product
from typing import Any, Final

import numpy as np
import pandas as pd
from matplotlib.axes import Axes
from matplotlib.axis import Axis
from matplotlib.text import Annotation
from matplotlib.ticker import NullLocator

from k8slab.analysis import style
from k8slab.analysis.outcomes import leads_with_tradeoff
from k8slab.analysis.plotting.overlays import shares_axes
from k8slab.analysis.plotting.plot_names import wrap_name
from k8slab.analysis.trials.backlog import backlog_note, falls_behind, with_marks
from k8slab.analysis.trials.figure_layout import spread_values
from k8slab.analysis.trials.labels import Label, label_text, parameter_heading, readable_combination
from k8slab.analysis.trials.pairing import DOUBT_MARK
from k8slab.analysis.trials.question import question_of
from k8slab.analysis.trials.text import NumberFormat, seeds_note, unfinished_note
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.metrics.run_metrics import DETECTOR_TRADEOFF
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.result_plots import TrialPlots
from k8slab.units import counted
lazy from k8slab.experiments.sweeps.result import Sweep

Where = Mapping[str, Label] | None
_MAX_LINES: Final = 12
_MAX_TICKS: Final = 12
# Longer names on the x axis wrap, if they are few enough to have room for three lines each.
_MAX_NAME_LENGTH: Final = 24
_MAX_WRAPPED_NAMES: Final = 6
_MAX_ANNOTATED_CELLS: Final = 100
# A trade-off with more points labels only the ends of each curve.
_MAX_LABELED_POINTS: Final = 24
_NEARBY_SHARE: Final = 0.06


class SweepPlots(TrialPlots):
    """The plots of a sweep, available as `sweep.plot`. Calling it draws the first picture of the report.

    A plot shows up to two parameters. Each other parameter has the value in `where`, or else its first value, as the
    subtitle states.

    Parameters
    ----------
    result : Sweep
        The sweep to plot.
    """

    _result: Sweep

    @shares_axes
    def line(
        self,
        metric: str | None = None,
        x: str | None = None,
        by: str | None = None,
        *,
        where: Where = None,
        ax: Axes | None = None,
    ) -> Axes:
        """Plot the mean of a metric against a parameter, with 95 % confidence intervals.

        Parameters
        ----------
        metric : str, optional
            One of `Sweep.metrics`; by default the first of `Sweep.leading_metrics`, if there is one.
        x : str, optional
            The parameter on the x axis; by default the numeric one with the most values. Other values than numbers are
            shown as points with error bars.
        by : str, optional
            The parameter with one line per value; by default the first other one that has 2 to 12 values.
        where : mapping of str to value, optional
            The values of the remaining parameters.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        grid = self._result.grid
        free = self._free_parameters(where, x, by)
        if x is None and not free:
            raise InputError("nothing to plot: no parameter is left for the x axis. Use summary() instead")
        if x is None:
            x = max(free, key=lambda name: (len(grid[name]) > 1, _is_numeric(grid[name]), len(grid[name])))
        if by is None:
            by = next((name for name in free if name != x and 1 < len(grid[name]) <= _MAX_LINES), None)
        return _draw_lines(_Section(self._result, metric, x, by, where), ax)

    def heatmap(
        self,
        metric: str | None = None,
        x: str | None = None,
        y: str | None = None,
        *,
        where: Where = None,
        ax: Axes | None = None,
    ) -> Axes:
        """Plot the mean of a metric against two parameters. Combinations without a successful run are blank.

        Parameters
        ----------
        metric : str, optional
            One of `Sweep.metrics`; by default the first of `Sweep.leading_metrics`, if there is one.
        x, y : str, optional
            The parameters on the axes; by default those with the most values.
        where : mapping of str to value, optional
            The values of the remaining parameters.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        free = iter(sorted(self._free_parameters(where, x, y), key=lambda name: -len(self._result.grid[name])))
        x = x or next(free, None)
        y = y or next(free, None)
        if x is None or y is None:
            raise InputError("a heatmap needs two parameters that `where` does not fix. Use plot.line() for one")
        return _draw_heatmap(_Section(self._result, metric, x, y, where), ax)

    def tradeoff(self, x: str | None = None, y: str | None = None, ax: Axes | None = None) -> Axes:
        """Plot the means of two metrics against each other, with a point per combination and 95 % intervals.

        Lines join the values of the numeric parameter that has the most, in ascending order.

        Parameters
        ----------
        x, y : str, optional
            Two of `Sweep.metrics`; by default the first two of the question. Without these, the detection delay and the
            false alarms of a failure detector, or else the sweep's leading metrics.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot.
        """
        sweep = _with_metrics(self._result)
        defaults = list(question_of(sweep).metrics)
        if len(defaults) < 2:
            has_detector = set(DETECTOR_TRADEOFF) <= set(sweep.metrics)
            own = [*sweep.leading_metrics, *sweep.main_metrics, *sweep.metrics]
            defaults = list(DETECTOR_TRADEOFF) if has_detector else own
        x = x or next((name for name in defaults if name != y), None)
        y = y or next((name for name in (*defaults[1:], *defaults[:1]) if name != x), None)
        if x is None or y is None:
            raise InputError("a trade-off needs two metrics. Use plot.line() for one")
        return _draw_tradeoff(sweep, x, y, ax)

    @shares_axes
    def cdf(self, metric: str | None = None, *, where: Where = None, ax: Axes | None = None) -> Axes:
        """Plot the distribution of a metric over the seeds, with one cumulative curve per combination.

        Parameters
        ----------
        metric : str, optional
            One of `Sweep.metrics`; by default the first of `Sweep.leading_metrics`, if there is one.
        where : mapping of str to value, optional
            Show only the combinations with these values. At most 12 may remain.
        ax : matplotlib.axes.Axes, optional
            The axes to draw on. By default, a new figure is created.

        Returns
        -------
        matplotlib.axes.Axes
            The axes of the plot. A curve ends below 100 % if some runs have no finite value.
        """
        sweep = _with_metrics(self._result)
        self._free_parameters(where)
        chosen = _combinations(sweep, where or {}).ravel().tolist()
        if len(chosen) > _MAX_LINES:
            raise InputError(f"{len(chosen):,} curves are too many; choose at most {_MAX_LINES} with `where`")
        return _draw_cdf(sweep, metric or sweep._plot_metrics()[0], chosen, ax)

    def __call__(self, metric: str | None = None, ax: Axes | None = None) -> Axes:
        """Draw the picture with which the report opens, or `means` of a given metric."""
        sweep = self._result
        if metric or not sweep.grid or not sweep.metrics or sweep._study().compares_variants:
            return super().__call__(metric, ax)
        if leads_with_tradeoff(sweep.leading_metrics):
            return self.tradeoff(*DETECTOR_TRADEOFF, ax=ax)
        return self._largest_effects(sweep._plot_metrics()[0], ax)

    def _largest_effects(self, metric: str, ax: Axes | None) -> Axes:
        """Draw `line` for the two parameters that matter most. The others have the values that show them best."""
        sweep = self._result
        effects = sweep._parameter_effects(metric)
        if not effects:
            return self.line(metric, ax=ax)
        names = [effects[0].parameter, *effects[0].depends_on, *(effect.parameter for effect in effects)]
        x, by, *rest = dict.fromkeys(names)
        where = {}
        if rest:
            means = sweep.intervals(metric)["mean"].groupby(
                [sweep.trials.built_keys[name] for name in rest], sort=False
            )
            widest = (means.transform("max") - means.transform("min")).idxmax()
            where = {name: sweep.trials.built_keys.loc[widest, name] for name in rest}
        # An effect along a numeric parameter is easier to read on the x axis, and so are many values.
        if len(sweep.grid[by]) > _MAX_LINES or (
            _is_numeric(sweep.grid[by]) and len(sweep.grid[by]) > len(sweep.grid[x])
        ):
            x, by = by, x
        return self.line(metric, x, by if len(sweep.grid[by]) <= _MAX_LINES else None, where=where, ax=ax)

    def _variant_names(self, metric: str) -> list[str]:
        return [self._result.describe(number) for number in range(len(self._result.trials.built_keys))]

    def _free_parameters(self, where: Where, *chosen: str | None) -> list[str]:
        """Check the named parameters, and return the others."""
        named = [name for name in (*chosen, *(where or ())) if name is not None]
        for name in named:
            if name not in self._result.grid:
                raise UnknownName("parameter", name, self._result.grid)
            if named.count(name) > 1:
                raise InputError(f"the parameter {name!r} is named twice; use it for one axis or in `where`")
        return [name for name in self._result.grid if name not in named]


class _Section:
    """One metric over the values of the parameter `x` and, unless it is None, of the parameter `rows`.

    mean, low, high : float64[rows, x values]  the means and their confidence intervals
    runs            : int64[rows, x values]  the number of runs behind each mean
    """

    def __init__(self, sweep: Sweep, metric: str | None, x: str, rows: str | None, where: Where) -> None:
        grid = _with_metrics(sweep).grid
        metric = metric or sweep._plot_metrics()[0]
        # Each parameter that is not on an axis has its value in `where`, or else its first value.
        fixed = {name: grid[name][0] for name in grid if name not in (x, rows)}
        fixed |= {name: grid[name][sweep.position(name, value)] for name, value in (where or {}).items()}
        intervals = sweep.intervals(metric)
        numbers = np.atleast_2d(_combinations(sweep, fixed))
        if rows is not None and list(grid).index(x) < list(grid).index(rows):
            numbers = numbers.T
        self.x, self.x_labels = x, grid[x]
        self.rows, self.row_labels = rows, ("",) if rows is None else grid[rows]
        self.mean, self.low, self.high = (intervals[name].to_numpy()[numbers] for name in ("mean", "low", "high"))
        self.runs = intervals["seeds"].to_numpy()[numbers]
        self.heading = style.sentence(sweep.heading(metric))
        self.number = NumberFormat(intervals)
        self._fixed = readable_combination({name: label for name, label in fixed.items() if len(grid[name]) > 1})
        # The recoveries without an elapsed time, which a loaded result may lack.
        self._unfinished = int(sweep.trials.omissions(metric).left_out[numbers].sum())
        self._is_behind = falls_behind(sweep.trials, metric)[numbers]
        self._planned_runs = len(sweep.seeds)

    def runs_text(self, row: int, column: int) -> str:
        """Return the number of runs behind a mean, if some are missing, and the mark of a growing backlog."""
        runs = self.runs[row, column]
        text = f"{runs:,} of {self._planned_runs:,} runs" if 0 < runs < self._planned_runs else ""
        return f"{text} {DOUBT_MARK}".lstrip() if self._is_behind[row, column] else text

    def note(self, ax: Axes, detail: str = "") -> str:
        fixed = f"; {style.caveat(ax, f'{self._fixed}.')}" if self._fixed else "."
        caveats = style.caveat(ax, unfinished_note(self._unfinished) + backlog_note(self._is_behind.ravel()))
        return f"{seeds_note(self.runs)}{detail}{fixed}{caveats}"


def _with_metrics(sweep: Sweep) -> Sweep:
    if not sweep.metrics:
        raise InputError(f"nothing to plot: {sweep.failure_summary()}")
    return sweep


def _combinations(sweep: Sweep, fixed: Mapping[str, Label]) -> Ints:
    """Return the numbers of the combinations that have these values, with an axis for each other parameter."""
    numbers = np.arange(len(sweep.trials.built_keys)).reshape([len(labels) for labels in sweep.grid.values()])
    selection = tuple(sweep.position(name, fixed[name]) if name in fixed else slice(None) for name in sweep.grid)
    return np.asarray(numbers[selection])


def _draw_lines(section: _Section, ax: Axes | None) -> Axes:
    ax = style.new_axes(ax, 7.6, 4.2)
    numeric = _is_numeric(section.x_labels)
    positions = np.array(section.x_labels if numeric else range(len(section.x_labels)), dtype=np.float64)
    order = np.argsort(positions)
    handles: list[Any] = []
    for row, label in enumerate(section.row_labels):
        mean, low, high = (values[row, order] for values in (section.mean, section.low, section.high))
        marker: dict[str, Any] = {"marker": style.MARKERS[row % len(style.MARKERS)], "markersize": 4}
        if numeric:
            style.band(ax, positions[order], low, high, row)
            every = max(1, len(order) // 20)
            handles += ax.plot(positions[order], mean, linewidth=1.4, markevery=every, **marker, **style.line(row))
        else:
            shifted = positions + _shift(row, len(section.row_labels))
            ax.vlines(shifted, low, high, color=style.color(row), linewidth=1.4, label=style.NO_LEGEND)
            handles += ax.plot(shifted, mean, linestyle="", color=style.color(row), **marker)
        handles[-1].set_label(label_text(label))
    _label_missing_runs(ax, section, positions)
    if section.rows is not None:
        style.legend(ax, section.rows, handles)
    if numeric:
        _scale_numeric_axis(ax, positions)
    else:
        _label_categories(ax.xaxis, section.x_labels)
        ax.set_xlim(-0.5, len(positions) - 0.5)
    style.thousands(ax.yaxis)
    note = section.note(ax, ", with 95 % confidence intervals" if np.isfinite(section.low).any() else "")
    x_label = parameter_heading(section.x)
    title = f"{section.heading} by {x_label}"
    return style.finish(ax, title, x_label, section.heading, note=note, grid="both" if numeric else "y")


def _looks(sweep: Sweep, combinations: Sequence[int]) -> list[tuple[str, int]]:
    """Return the color of each combination, and the index of its marker or dashes.

    If a parameter has names, such as policies, each name has its color of `line`, and the shape shows the others.
    """
    shape = [len(labels) for labels in sweep.grid.values()]
    positions = pd.DataFrame(list(np.ndindex(*shape)), columns=list(sweep.grid)).iloc[list(combinations)]
    varied = [name for name in sweep.grid if len(set(positions[name])) > 1]
    named = [name for name in varied if not _is_numeric(sweep.grid[name])]
    if len(varied) < 2 or not named:
        return [(style.color(position), position) for position in range(len(combinations))]
    colored = "policy" if "policy" in named else named[0]
    return list(zip(map(style.color, positions[colored]), positions.groupby(colored).cumcount(), strict=True))


def _draw_cdf(sweep: Sweep, metric: str, combinations: Sequence[int], ax: Axes | None) -> Axes:
    values = sweep.trials.values(metric)
    omissions = sweep.trials.omissions(metric)
    run_counts = (omissions.used | omissions.lost).sum(axis=1)
    ax = style.new_axes(ax, 7.6, 4.2)
    legend_title, names = _legend_texts(sweep, _varied(sweep))
    is_behind = falls_behind(sweep.trials, metric)
    labels = with_marks(names, is_behind)
    for number, (color, shape) in zip(combinations, _looks(sweep, combinations), strict=True):
        ordered = np.sort(values[number][np.isfinite(values[number])])
        shares = 100 * np.arange(1, len(ordered) + 1) / max(run_counts[number], 1)
        # Each curve starts at 0 %.
        points = np.append(ordered[:1], ordered), np.append(np.zeros_like(shares[:1]), shares)
        ax.step(*points, where="post", linewidth=1.4, label=labels[number], color=color, linestyle=style.dashes(shape))
    ax.set_ylim(-2, 102)
    style.thousands(ax.xaxis)
    style.legend(ax, parameter_heading(legend_title))
    heading = style.sentence(sweep.heading(metric))
    unfinished = style.caveat(ax, unfinished_note(int(omissions.left_out[combinations].sum())))
    note = f"Over {counted(len(sweep.seeds), 'seed')}.{unfinished}"
    note += style.caveat(ax, backlog_note(is_behind[list(combinations)]))
    return style.finish(ax, f"Distribution of {sweep.heading(metric)}", heading, "Share of runs (%)", note=note)


def _draw_tradeoff(sweep: Sweep, x: str, y: str, ax: Axes | None) -> Axes:
    across = sweep.intervals(x)
    up = sweep.intervals(y)
    has_point = across["mean"].notna() & up["mean"].notna()
    if not has_point.any():
        raise InputError(f"nothing to plot: no combination has values for both {x} and {y}")
    ax = style.new_axes(ax, 7.6, 4.4)
    setting, order = _joined_setting(sweep)
    others = [name for name in _varied(sweep) if name != setting]
    legend_title, names = _legend_texts(sweep, others or _varied(sweep))
    if names.nunique() > _MAX_LINES:  # The legend then tells apart only the values of one parameter.
        legend_title, names = _legend_texts(sweep, sorted(others, key=lambda name: len(sweep.grid[name]))[:1])
    entries = names.drop_duplicates()
    looks = dict(zip(entries, _looks(sweep, list(entries.index)), strict=True))
    has_labels = bool(setting) and legend_title != setting
    if setting:
        points = pd.DataFrame({"x": across["mean"], "y": up["mean"], "label": _legend_texts(sweep, [setting])[1]})
        span = (points[["x", "y"]].max() - points[["x", "y"]].min()).to_numpy()
        for _, curve in points.iloc[order].groupby(_legend_texts(sweep, others)[1], sort=False):
            color = looks[names[curve.index[0]]][0] if has_labels else style.theme().faint
            ax.plot(curve["x"], curve["y"], color=color, linewidth=1, zorder=0.9, label=style.NO_LEGEND)
            if has_labels:
                _label_points(ax, curve.dropna(), color, span, only_ends=len(points) > _MAX_LABELED_POINTS)
    for name, (color, shape) in looks.items():
        xs = across[names == name]
        ys = up[names == name]
        ax.hlines(ys["mean"], xs["low"], xs["high"], color=color, linewidth=1.2, label=style.NO_LEGEND)
        ax.vlines(xs["mean"], ys["low"], ys["high"], color=color, linewidth=1.2, label=style.NO_LEGEND)
        label = name if has_point[names == name].any() else f"{name} (no value)"
        ax.scatter(xs["mean"], ys["mean"], color=color, marker=style.MARKERS[shape % len(style.MARKERS)], label=label)
    style.legend(ax, parameter_heading(legend_title))
    title = style.sentence(" against ".join(sweep.heading(name).partition(" (")[0] for name in (y, x)))
    note = seeds_note(np.append(across["seeds"][has_point], up["seeds"][has_point]))
    note += ", with 95 % confidence intervals." if len(sweep.seeds) > 1 else "."
    note += style.caveat(ax, f" Points are labeled with {setting}.") if has_labels else ""
    is_behind = falls_behind(sweep.trials, x, y) & has_point.to_numpy()
    for point in zip(across["mean"][is_behind], up["mean"][is_behind], strict=True):
        style.label_point(ax, DOUBT_MARK, point, style.theme().ink)
    note += style.caveat(ax, backlog_note(is_behind))
    return style.finish(ax, title, style.sentence(sweep.heading(x)), style.sentence(sweep.heading(y)), note=note)


def _varied(sweep: Sweep) -> list[str]:
    return [name for name, labels in sweep.grid.items() if len(labels) > 1] or list(sweep.grid)


def _legend_texts(sweep: Sweep, parameters: Sequence[str]) -> tuple[str, pd.Series]:
    """Return the title of a legend for some parameters, and the entry of each combination."""
    rows = [dict(zip(sweep.grid, labels, strict=True)) for labels in product(*sweep.grid.values())]
    if len(parameters) == 1:
        return parameters[0], pd.Series([label_text(row[parameters[0]]) for row in rows])
    return "", pd.Series([readable_combination({name: row[name] for name in parameters}) or sweep.name for row in rows])


def _joined_setting(sweep: Sweep) -> tuple[str, Ints]:
    """Return the parameter along which a trade-off joins its points, or "", and the combinations in its order."""
    pairing = sweep._contrast().pairing
    varied = _varied(sweep)
    scales = {name: scale for name in varied if (scale := pairing.scale(name)) is not None}
    if not scales:  # Settings such as "low" and "high" have the order of the grid.
        settings = [name for name in varied if name != ("policy" if "policy" in varied else varied[0])]
        return settings[-1] if settings else "", np.arange(len(sweep.trials.built_keys))
    setting = max(reversed(scales), key=lambda name: len(sweep.grid[name]))
    return setting, np.argsort(scales[setting], kind="stable")


def _label_points(ax: Axes, curve: pd.DataFrame, color: str, span: Floats, *, only_ends: bool) -> None:
    """Write the column `label` beside the points of a curve. `span` has the ranges of x and y over all curves."""
    shown = curve.iloc[[0, -1]] if only_ends and len(curve) > 2 else curve
    for point, labels in shown.groupby(["x", "y"], sort=False)["label"]:
        text = ", ".join(labels)
        # Nearby points of the same setting share a label.
        earlier = [other.xy for other in ax.texts if isinstance(other, Annotation) and other.get_text() == text]
        if not any(np.allclose(point, other, rtol=0, atol=_NEARBY_SHARE * span) for other in earlier):
            style.label_point(ax, text, point, color)


def _label_missing_runs(ax: Axes, section: _Section, positions: Floats) -> None:
    # More labels would cover each other. The subtitle has the range of the counts.
    if len(positions) > _MAX_TICKS:
        return
    for (row, column), mean in np.ndenumerate(section.mean):
        if text := section.runs_text(row, column):
            shift = 0.0 if _is_numeric(section.x_labels) else _shift(row, len(section.row_labels))
            point = positions[column] + shift, mean
            style.label_point(ax, text, point, style.color(row))


def _shift(row: Any, rows: int) -> Any:
    """Return how far the points of a row are moved sideways on an axis of categories."""
    return 0.6 * ((row + 0.5) / rows - 0.5)


def _scale_numeric_axis(ax: Axes, values: Floats) -> None:
    """Use a logarithmic axis if the values are spaced geometrically, with a tick on each value if there are few."""
    if spread_values(ax, values):
        ax.autoscale_view()
        ax.xaxis.set_minor_locator(NullLocator())
        if len(values) <= 8:
            ax.set_xticks(values)
    elif (values == np.round(values)).all():
        style.whole_ticks(ax.xaxis)
    style.thousands(ax.xaxis)


def _draw_heatmap(section: _Section, ax: Axes | None) -> Axes:
    ax = style.new_axes(ax, 7.6, 4.6)
    rows, columns = section.mean.shape
    edges = np.arange(columns + 1) - 0.5, np.arange(rows + 1) - 0.5
    mesh = ax.pcolormesh(*edges, np.ma.masked_invalid(section.mean), cmap="viridis")
    bar = ax.figure.colorbar(mesh, ax=ax, label=section.heading)
    bar.ax.tick_params(labelsize=style.text_size(ax, 9))
    style.show_literally(bar.ax.yaxis.label)
    if section.mean.size <= _MAX_ANNOTATED_CELLS and columns <= _MAX_TICKS:
        brightness = np.asarray(mesh.norm(section.mean))
        for (row, column), value in np.ndenumerate(section.mean):
            on_fill = "white" if brightness[row, column] < 0.55 else style.INK
            color = on_fill if np.isfinite(value) else style.theme().ink
            text = "\n".join(filter(None, [section.number(value), section.runs_text(row, column)]))
            ax.text(column, row, text, ha="center", va="center", fontsize=style.text_size(ax, 9), color=color)
    _label_categories(ax.xaxis, section.x_labels)
    _label_categories(ax.yaxis, section.row_labels)
    x_label = parameter_heading(section.x)
    y_label = parameter_heading(section.rows or "")
    title = f"{section.heading} by {x_label} and {y_label}"
    return style.finish(ax, title, x_label, y_label, note=section.note(ax), grid="none")


def _label_categories(axis: Axis, labels: Sequence[Label]) -> None:
    # -(-a // b) divides and rounds up. An axis of names gets twice as many ticks as an axis of numbers.
    step = -(-len(labels) // _MAX_TICKS) if _is_numeric(labels) else -(-len(labels) // (2 * _MAX_TICKS))
    texts = [label_text(label) for label in labels[::step]]
    crowded = axis.axes.xaxis is axis and len(texts) * max(map(len, texts)) > 36
    if crowded and len(texts) <= _MAX_WRAPPED_NAMES:
        texts = [wrap_name(text, max(_MAX_NAME_LENGTH, len(text) // 2)) for text in texts]
    slant: dict[str, Any] = {"rotation": 30, "ha": "right", "rotation_mode": "anchor"} if crowded else {}
    axis.set_ticks(range(0, len(labels), step), texts, **slant)


def _is_numeric(labels: Sequence[Label]) -> bool:
    return all(type(label) in (int, float) for label in labels)
