"""The labels of points and ticks do not overlap, at any size."""

from itertools import combinations

import pytest
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

from k8slab.analysis import style


@pytest.fixture
def ax():
    return FigureCanvasAgg(Figure(figsize=(12, 4), dpi=40)).figure.subplots()


def shown(ax, texts, width):
    """Draw at this width, check that the visible texts are apart, and return them."""
    ax.figure.set_figwidth(width)
    ax.figure.canvas.draw()
    visible = [text for text in texts if text.get_visible()]
    assert not any(a.get_window_extent().overlaps(b.get_window_extent()) for a, b in combinations(visible, 2))
    return [text.get_text() for text in visible]


@pytest.mark.parametrize("width", [12, 3])
def test_labels_of_near_points_move_apart_and_off_lines(ax, width):
    ax.set(xlim=(0, 1), ylim=(0, 1))
    ax.hlines(0.53, 0, 1)
    for number in range(4):
        style.label_point(ax, f"loss {number}", (0.5 + number / 1000, 0.5), "black")
    style.finish(ax, "", "", "")
    assert len(shown(ax, ax.texts, width)) == 4
    _, line_y = ax.transData.transform((0, 0.53))
    assert not any(text.get_window_extent().containsy(line_y) for text in ax.texts)


def test_labels_without_room_are_hidden(ax):
    ax.set(xlim=(0, 1), ylim=(0, 1))
    for number in range(30):
        style.label_point(ax, f"a long label {number}", (0.5, 0.5), "black")
    style.finish(ax, "", "", "")
    assert 4 <= len(shown(ax, ax.texts, 12)) < 30


def test_numbers_on_the_axis_are_thinned_only_while_they_lack_room(ax):
    ax.set_xticks(range(6), [f"{10**power:,}" for power in range(3, 9)])
    labels = style.finish(ax, "", "", "").get_xticklabels()
    assert 2 <= len(shown(ax, labels, 2.5)) < 6
    assert len(shown(ax, labels, 12)) == 6


def test_names_on_the_axis_are_never_hidden(ax):
    ax.set_xticks(range(6), [f"{number}xA100 with NVLink" for number in range(6)])
    style.finish(ax, "", "", "").figure.set_figwidth(2.5)
    ax.figure.canvas.draw()
    assert len(ax.get_xticklabels()) == 6
