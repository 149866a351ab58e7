"""Lets the user's title replace that of a plot.

Axes have three titles. A plot uses the left one, and `ax.set_title` sets the centered one by default.
"""

from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.text import Text


def titles_of(ax: Axes) -> list[Text]:
    """Return the three titles, including the empty ones."""
    others = set(ax.texts)
    return [child for child in ax.get_children() if isinstance(child, Text) and child not in others]


def make_replaceable(ax: Axes, heading: Text) -> None:
    """Empty the left title as soon as the axes have a centered one, unless the user has changed the left one too."""
    own = heading.get_text()

    def on_change(_title: Artist, is_stale: bool) -> None:
        ax.stale = is_stale
        is_set = ax.get_title() or ax.title.get_verticalalignment() == "baseline"
        if is_set and heading.get_text() == own:
            heading.set_text("")

    # `set_title` resets the alignment to "baseline", which is the only sign of `set_title("")`.
    if not ax.get_title():
        ax.title.set_verticalalignment("bottom")
    # Unlike the callbacks of `add_callback`, this one also sees `ax.title.set_text`.
    ax.title.stale_callback = on_change
    ax.title.stale = True


def keep_titles_above(ax: Axes, subtitle: Text) -> None:
    """Keep the current padding of the titles while the subtitle shows. `set_title` would reset it."""
    raised = ax.title.get_transform()

    def on_change(title: Artist) -> None:
        is_lower = title.get_transform().transform((0, 1))[1] < raised.transform((0, 1))[1]
        if is_lower and subtitle in ax.texts and subtitle.get_text() and subtitle.get_visible():
            title.set_transform(raised)

    for title in titles_of(ax):
        title.add_callback(on_change)
