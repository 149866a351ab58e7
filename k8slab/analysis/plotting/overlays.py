"""Lets a plot share its axes with the plots of other results.

A plot function draws as if it were alone. `shares_axes` then restyles the artists that the function has added, and
widens the limits so that the earlier artists stay in view.
"""

import inspect
import re
from collections.abc import Callable, Sequence
from functools import wraps
from itertools import count
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary

import matplotlib as mpl
from matplotlib.axes import Axes
from matplotlib.collections import Collection
from matplotlib.colors import is_color_like, to_hex
from matplotlib.lines import Line2D

from k8slab._signatures import signature_of
from k8slab.analysis import style
from k8slab.errors import InputError

_DOCUMENTATION: Final = """
label : str, optional
    The name of this result in the legend, for axes that several results share.
color : matplotlib color, optional
    The color of this result, whose curves then differ in their dashes. By default, colors that `ax` lacks.
"""
# The legend entry of a plot that has one curve and no name for it.
_UNNAMED: Final = "result"
_MAX_SETTINGS_LENGTH: Final = 70
_ENTRIES: Final[WeakKeyDictionary[Any, _Entry]] = WeakKeyDictionary()


class _Entry(NamedTuple):
    """A legend entry that the user has not named.

    name     : its label as the plot gave it
    label    : the label that it was last given here
    settings : returns the settings of its result, such as "policy=best-fit"
    """

    name: str
    label: str
    settings: Callable[[], list[str]]


def shares_axes(plot: Callable[..., Axes]) -> Callable[..., Axes]:
    """Add the keywords `label` and `color` to a plot that takes `ax`, and make it differ from the plots on `ax`."""
    signature = signature_of(plot)

    @wraps(plot)
    def draw(*args: Any, label: str | None = None, color: Any = None, **keywords: Any) -> Axes:
        if color is not None and not is_color_like(color):
            raise InputError(f'color={color!r}; expected a matplotlib color, such as "red" or "#0072B2"')
        given: Any = signature.bind(*args, **keywords).arguments.get("ax")
        earlier = [] if given is None else _data_artists(given)
        ax = _draw_over(given, lambda: plot(*args, **keywords)) if earlier else plot(*args, **keywords)
        added = [artist for artist in _data_artists(ax) if artist not in earlier]
        if label is None and args and (settings := getattr(args[0], "_setting_lines", None)):
            for artist in filter(style.has_label, added):
                _ENTRIES[artist] = _Entry(artist.get_label(), artist.get_label(), settings)
            _name_settings([*earlier, *added])
        if earlier or label is not None or color is not None:
            _recolor(added, earlier, color)
            _rename(ax, added, earlier, label)
        return ax

    keyword = inspect.Parameter.KEYWORD_ONLY
    added = [
        inspect.Parameter("label", keyword, default=None, annotation="str | None"),
        inspect.Parameter("color", keyword, default=None, annotation="Any"),
    ]
    vars(draw)["__signature__"] = signature.replace(parameters=[*signature.parameters.values(), *added])
    # The numpydoc entry of the last parameter, without its last line break.
    last_entry = re.compile(rf"^(?:\w+, )*{[*signature.parameters][-1]} : .*(?:\n    .*)+", re.MULTILINE)
    draw.__doc__ = last_entry.sub(lambda entry: entry[0] + _DOCUMENTATION.rstrip(), inspect.getdoc(plot) or "", count=1)
    return draw


def _data_artists(ax: Axes) -> list[Any]:
    """Return the lines, patches and collections, in the order in which they were added."""
    data = {*ax.lines, *ax.patches, *ax.collections}
    return [artist for artist in ax.get_children() if artist in data]


def _draw_over(ax: Axes, draw: Callable[[], Axes]) -> Axes:
    """Draw on axes that have data, and keep that data in view."""
    limits = ax.get_xlim(), ax.get_ylim()
    ax.set_autoscale_on(True)
    draw()
    setters: list[Callable[..., object]] = [ax.set_xlim, ax.set_ylim]
    for (first, last), axis, set_limits in zip(limits, (ax.xaxis, ax.yaxis), setters, strict=True):
        ends = [first, last, *axis.get_view_interval()]
        ends = sorted(end for end in ends if end > 0 or axis.get_scale() != "log")
        set_limits((ends[-1], ends[0]) if axis.get_inverted() else (ends[0], ends[-1]), auto=None)
    # These texts describe one result, and those of two results would be printed over each other.
    for gid in (style.SUBTITLE, style.REMARK):
        texts = [text for text in ax.texts if text.get_gid() == gid]
        is_shared = len({text.get_text() for text in texts}) == 1
        for text in texts[1:] if is_shared else texts:
            text.set_text("")
    return ax


def _color_of(artist: Any) -> str | None:
    """Return an artist's main color without its opacity, or None if it has none or several."""
    if isinstance(artist, Line2D):
        return to_hex(artist.get_color())
    if isinstance(artist, Collection):
        rows: list[Any] = [*artist.get_facecolor()] or [*artist.get_edgecolor()]
        colors = set(map(to_hex, rows))
        return colors.pop() if len(colors) == 1 else None
    return to_hex(artist.get_facecolor() if artist.get_fill() else artist.get_edgecolor())


def _recolor(added: Sequence[Any], earlier: Sequence[Any], color: Any) -> None:
    """Give the added artists `color`, or else replace each color that an earlier artist has."""
    neutral = {None, *map(to_hex, style.theme())}
    # Reference lines have a neutral color and no label.
    artists = [artist for artist in added if style.has_label(artist) or _color_of(artist) not in neutral]
    taken = set(map(_color_of, earlier))
    # Black and white look like the color of neutral curves. "tab20b" has five hues in four shades.
    colors = [shade for shade in style.palette() if shade not in ("#000000", "#ffffff")]
    shades = mpl.color_sequences["tab20b"]
    palette = [*colors, *(shade for first in range(4) for shade in shades[first::4])]
    unused = (shade for shade in map(to_hex, palette) if shade not in taken | set(map(_color_of, added)))
    originals = list(dict.fromkeys(map(_color_of, artists)))
    replacements = {old: next(unused, old) if old in taken else old for old in originals}
    curves = [artist for artist in artists if style.has_label(artist) and _is_curve(artist)]
    for artist in artists:
        artist.set_color(replacements[_color_of(artist)] if color is None else color)
    if color is not None:
        for position, curve in enumerate(curves):
            curve.set_linestyle(style.dashes(position))
    for artist in [*earlier, *added] if earlier else []:
        # An opaque area would hide the other result.
        if artist in artist.axes.patches and artist.get_fill() and artist.get_alpha() is None:
            artist.set_alpha(0.5)


def _is_curve(artist: Any) -> bool:
    if isinstance(artist, Line2D):
        return artist.get_linestyle() != "None"
    return not isinstance(artist, Collection) and not artist.get_fill()


def _name_settings(artists: Sequence[Any]) -> None:
    """If legend entries have the same name, add the settings in which their results differ."""
    entries = {one: _ENTRIES[one] for one in artists if one in _ENTRIES and _ENTRIES[one].label == one.get_label()}
    if len({entry.name for entry in entries.values()}) == len(entries):
        return
    settings = {artist: entry.settings() for artist, entry in entries.items()}
    shared = set.intersection(*map(set, settings.values()))
    for artist, entry in entries.items():
        text = ", ".join(setting for setting in settings[artist] if setting not in shared)
        if 0 < len(text) <= _MAX_SETTINGS_LENGTH:
            artist.set_label(f"{entry.name} ({text})")
            _ENTRIES[artist] = entry._replace(label=artist.get_label())


def _rename(ax: Axes, added: Sequence[Any], earlier: Sequence[Any], label: str | None) -> None:
    """Put `label` into the legend entries of the added artists, and number the entries that would repeat."""
    if not added or not (earlier or label):
        return
    entries = [artist for artist in added if style.has_label(artist)]
    if label is not None:
        for artist in entries:
            artist.set_label(f"{label}: {artist.get_label()}" if len(entries) > 1 else label)
    if not entries:
        entries = [added[0]]
        added[0].set_label(label or _UNNAMED)
        if earlier and not any(map(style.has_label, earlier)):
            earlier[0].set_label(_UNNAMED)
    taken = {artist.get_label() for artist in earlier}
    suffixes = (f" ({number})" if number > 1 else "" for number in count(1))
    suffix = next(text for text in suffixes if all(artist.get_label() + text not in taken for artist in entries))
    for artist in entries:
        artist.set_label(artist.get_label() + suffix)
    legend = ax.get_legend()
    style.legend(ax, "" if legend is None else legend.get_title().get_text())
