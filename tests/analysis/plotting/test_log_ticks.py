"""Every axis has at least two labels, whatever its scale and its limits."""

import numpy as np
import pytest
from matplotlib.figure import Figure

from k8slab.analysis import style
from tests.support.explorer import workflow_replay


def labels(axis):
    return [tick.label1.get_text() for tick in axis._update_ticks() if tick.label1.get_text()]


def finished(limits, scale="log", label="Ratio", **options):
    ax = Figure().subplots()
    ax.set_xscale(scale, **options)
    ax.set_xlim(limits)
    return style.finish(ax, "", label, "")


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ((0.9, 7), ["1", "2", "5"]),
        ((3, 90), ["5", "10", "20", "50"]),
        ((2.1, 4.4), ["3", "4"]),
        ((0.5, 2000), ["1", "10", "100", "1,000"]),
    ],
)
def test_logarithmic_axis_has_round_labels(limits, expected):
    assert labels(finished(limits).xaxis) == expected


@pytest.mark.long
@pytest.mark.parametrize(("scale", "options"), [("log", {}), ("symlog", {"linthresh": 1})])
@pytest.mark.parametrize("label", ["Ratio", "Wait (s)"])
def test_axis_keeps_two_labels_under_later_limits_and_sizes(scale, options, label):
    ax = finished((1, 1000), scale, label, **options)
    ax.figure.set_size_inches(1.5, 1)
    rng = np.random.default_rng(0)
    for low, factor in zip(10 ** rng.uniform(-2, 5, 40), 1 + 10 ** rng.uniform(-2, 4, 40), strict=True):
        ax.set_xlim(low, low * factor)
        assert len(set(labels(ax.xaxis))) >= 2, (low, factor)


def test_chosen_ticks_of_a_logarithmic_axis_stay():
    ax = Figure().subplots()
    ax.set_xscale("log")
    ax.set_xticks([3, 300], ["few", "many"])
    assert labels(style.finish(ax, "", "", "").xaxis) == ["few", "many"]


@pytest.mark.long
def test_slowdowns_below_ten_have_labels():
    assert labels(workflow_replay().plot.cdf("bounded_slowdown", ax=Figure().subplots()).xaxis) == ["1", "2"]
