"""Keep the labels of points and ticks apart. This happens at each drawing, because the size of a figure can change."""

import re
from collections.abc import Iterator
from typing import Final

import numpy as np
from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.backend_bases import RendererBase
from matplotlib.collections import LineCollection
from matplotlib.lines import Line2D
from matplotlib.path import Path
from matplotlib.text import Annotation, Text
from matplotlib.transforms import Bbox, IdentityTransform

from k8slab.domain.arrays import Floats

# The id of an annotation that may move around its point. It has `offset points` and is aligned left and at the bottom.
POINT_LABEL: Final = "k8slab-point-label"
# The distances that a label tries from its point, in points. Beyond the first, a line connects the two.
_DISTANCES: Final = (4, 11, 19, 28)
_DIRECTIONS: Final = ((1, 1), (1, -1), (-1, 1), (-1, -1), (0, 1), (0, -1), (1, 0), (-1, 0))
_MARKER_RADIUS: Final = 3  # points
_LABEL_GAP: Final = 1  # points
_TICK_GAP: Final = 2  # points
_NUMBER: Final = re.compile(r"[-−+]?[\d.,]+(e[-−+]?\d+)?( (%|ms|s|min|h|d))?")


class LabelLayout(Artist):
    """Moves the labels of points, and hides the numbers on the x axis that have no room. It draws before both."""

    zorder = 0

    def __init__(self) -> None:
        super().__init__()
        self.set_in_layout(False)
        self._hidden_ticks: list[Text] = []

    def draw(self, renderer: RendererBase) -> None:
        """Arrange the labels, and draw the lines to those that are far from their points."""
        assert isinstance(self.axes, Axes)
        pixels = float(np.asarray(renderer.points_to_pixels(1)))  # per point
        self._thin_ticks(self.axes, renderer, pixels)
        _place_point_labels(self.axes, renderer, pixels)

    def _thin_ticks(self, ax: Axes, renderer: RendererBase, pixels: float) -> None:
        # The first label is never hidden here, so it tells whether the user wants labels at all.
        for label in self._hidden_ticks:
            label.set_visible(ax.xaxis.majorTicks[0].label1.get_visible())
        self._hidden_ticks = []
        low, high = sorted(ax.get_xlim())
        labels = [
            label for label in ax.get_xticklabels() if label.get_text() and low <= label.get_position()[0] <= high
        ]
        # A reader can infer a missing number, but not a name. Slanted labels have overlapping boxes, and are readable.
        if not all(_NUMBER.fullmatch(label.get_text()) and label.get_rotation() == 0 for label in labels):
            return
        kept: list[Bbox] = []
        for label in labels:
            box = label.get_window_extent(renderer).padded(_TICK_GAP * pixels / 2)
            if box.count_overlaps(kept):
                label.set_visible(False)
                self._hidden_ticks.append(label)
            else:
                kept.append(box)


def add_label_layout(ax: Axes) -> None:
    """Let the axes keep their labels apart, unless they do so already."""
    if not any(isinstance(artist, LabelLayout) for artist in ax.artists):
        ax.add_artist(LabelLayout())


def _place_point_labels(ax: Axes, renderer: RendererBase, pixels: float) -> None:
    """Put each label at the nearest free place within the axes, if possible off all lines. Hide it if there is none."""
    labels = [text for text in ax.texts if isinstance(text, Annotation) and text.get_gid() == POINT_LABEL]
    if not labels:
        return
    lines = _drawn_lines(ax)
    points = [ax.transData.transform(label.xy) for label in labels]
    taken = [Bbox([point, point]).padded(_MARKER_RADIUS * pixels) for point in points]
    for label, point in zip(labels, points, strict=True):
        label.set_visible(True)
        places = _places(point, np.array(label.get_window_extent(renderer).size), pixels)
        inside = [(distance, box) for distance, box in places if all(ax.bbox.contains(*xy) for xy in box.corners())]
        free = [(distance, box) for distance, box in inside if not box.count_overlaps(taken)]
        if not free:
            label.set_visible(False)
            continue
        off_lines = (place for place in free if not any(line.intersects_bbox(place[1], filled=False) for line in lines))
        distance, box = next(off_lines, free[0])
        label.xyann = tuple((box.p0 - point) / pixels)
        taken.append(box.padded(_LABEL_GAP * pixels))
        if distance > _DISTANCES[0]:
            ends = np.array([point, np.clip(point, box.p0, box.p1)])
            lines.append(Path(ends))
            Line2D(*ends.T, color=label.get_color(), linewidth=0.5, transform=IdentityTransform()).draw(renderer)


def _drawn_lines(ax: Axes) -> list[Path]:
    """Return the curves and the error bars, in pixels."""
    lines = [line.get_transform().transform_path(line.get_path()) for line in ax.lines]
    for bars in ax.collections:
        if isinstance(bars, LineCollection):
            lines += map(bars.get_transform().transform_path, bars.get_paths())
    return [line for line in lines if np.isfinite(line.vertices).all()]


def _places(point: Floats, size: Floats, pixels: float) -> Iterator[tuple[int, Bbox]]:
    """Yield the boxes of this size around a point, the nearest first, each with its distance in points."""
    for distance in _DISTANCES:
        for direction in np.array(_DIRECTIONS):
            center = point + direction * (distance * pixels + size / 2)
            yield distance, Bbox([center - size / 2, center + size / 2])
