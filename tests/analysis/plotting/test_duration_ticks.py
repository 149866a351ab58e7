"""Long axes of seconds or milliseconds have ticks with units."""

import pytest
from matplotlib.figure import Figure

from k8slab.analysis import style


def finished(label, limits, scale="linear", **options):
    ax = Figure().subplots()
    ax.set_xscale(scale, **options)
    ax.set_xlim(limits)
    return style.finish(ax, label, label, "")


def ticks(ax):
    return {label.get_text(): label.get_position()[0] for label in ax.get_xticklabels()}


@pytest.mark.parametrize(
    ("label", "limits", "expected"),
    [
        ("Wait (s)", (0, 100_000), {"0": 0, "5 h": 18_000, "25 h": 90_000}),
        ("Wait (s)", (-900, 900), {"-10 min": -600, "10 min": 600}),
        ("Wait (s)", (0, 400_000), {"1 d": 86_400}),
        ("Wait (ms)", (0, 50_000), {"10 s": 10_000}),
    ],
)
def test_long_axis_has_round_ticks_and_keeps_its_values(label, limits, expected):
    ax = finished(label, limits)
    assert ticks(ax).items() >= expected.items()
    assert (ax.get_xlabel(), ax.get_title(loc="left"), ax.get_xlim()) == ("Wait", "Wait", limits)


def test_logarithmic_axis_changes_its_unit_along_the_way():
    ax = finished("Wait (s)", (0, 100_000), "symlog", linthresh=1)
    assert list(ticks(ax)) == ["0", "1 s", "10 s", "1 min", "10 min", "1 h", "6 h", "1 d"]
    ax.set_xlim(700, 3000)
    assert ticks(ax)["20 min"] == 1200


@pytest.mark.parametrize(("label", "end"), [("Wait (s)", 599), ("Wait (ms)", 9999), ("Pods", 100_000)])
def test_short_axis_and_other_units_keep_their_label(label, end):
    assert finished(label, (0, end)).get_xlabel() == label


def test_chosen_ticks_stay():
    ax = Figure().subplots()
    ax.set_xticks([0, 5000], ["none", "long"])
    assert list(ticks(style.finish(ax, "", "Delay (s)", ""))) == ["none", "long"]
