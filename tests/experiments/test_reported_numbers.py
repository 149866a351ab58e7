"""The text, the table, LaTeX and the figure give the estimate, the interval and the verdict of `differences()`."""

import re

import numpy as np
import pytest

import k8slab
from k8slab.analysis.trials.contrast import Clarity
from tests.support.answers import finding

pytestmark = pytest.mark.long

NUMBER = r"[-+]?\d[\d,]*\.?\d*"
# The name of a metric, and its values for the old and the new design.
DATA = {
    "normal": ("cost", lambda rng, n: rng.normal([[100], [92]], 10, (2, n))),
    "skewed": ("wait_mean", lambda rng, n: rng.lognormal([[3], [2]], 1, (2, n))),
    "harm removed": ("wait_mean", lambda rng, n: rng.exponential([[50], [1]], (2, n))),
    "near 100 %": ("gpu_allocated_percent", lambda rng, n: 100 - rng.exponential([[3], [0.1]], (2, n))),
    "mostly zero": (
        "wait_mean",
        lambda rng, n: rng.exponential([[150], [20]], (2, n)) * [rng.permutation(n) < n / 3 for _ in range(2)],
    ),
}


def study(values, name="cost", **options):
    designs = ["old", "new", "c", "d", "e", "f"][: len(values)]

    def run(design, seed):
        return {name: values[designs.index(design)][seed]}

    return k8slab.sweep(run, {"design": designs}, len(values[0]), workers=1, **options)


def shown_values(text):
    """Return the part of a finding that has its means, its difference and its interval."""
    return text.partition(": ")[2].partition(")")[0].replace("95 % CI", "").replace(", ", " ")


def assert_shows(text, *values):
    """Assert that the numbers of a text are these values, rounded to the digits that are shown."""
    for shown, value in zip(re.findall(NUMBER, text), values, strict=True):
        step = 10.0 ** -len(shown.partition(".")[2])
        assert float(shown.replace(",", "")) == pytest.approx(value, abs=0.51 * step), text


@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("seeds", [5, 10])
@pytest.mark.parametrize("kind", DATA)
def test_every_output_agrees_with_the_differences(kind, seeds):
    name, draw = DATA[kind]
    values = draw(np.random.default_rng(3), seeds)
    result = study(values, name, metric=name)
    (row,) = result.differences().itertuples()
    numbers = row.difference, row.low, row.high
    assert row.difference == pytest.approx((values[1] - values[0]).mean())

    text = result.text
    assert_shows(shown_values(text), *values.mean(axis=1)[::-1], *numbers[: 3 if "CI" in text else 1])
    assert ("needs at least 6 seeds" in text) == (row.verdict == "too few seeds") == (seeds == 5)

    cells = result.table().iloc[1]
    assert_shows(cells["difference"], *numbers)
    assert cells["verdict"] == row.verdict

    latex = result.to_latex()
    line = next(line for line in latex.splitlines() if line.startswith("new &"))
    cells = re.sub(r"\\phantom{.*?}|\$", "", line).split("&")
    assert_shows([cell for cell in cells if " to " in cell][1], *numbers)
    assert ("*" in line) == row.distinguishable

    figure = result.plot().figure
    (segment,) = figure.axes[1].collections[0].get_segments()
    point = figure.axes[1].lines[-1]
    assert (*point.get_xdata(), *segment[:, 0]) == pytest.approx(numbers)
    assert (point.get_markerfacecolor() == point.get_color()) == row.distinguishable
    note = " ".join(figure.get_supxlabel().split())
    assert ("not significant" in note) == (row.verdict == "not distinguishable")
    for output in note, latex, result.effects()["verdict"][0]:
        assert ("too few seeds" in output) == (seeds == 5)


def recoveries(values, **options):
    """Return a sweep in which a run with NaN lost no replica, and so has no time to recover."""

    def run(design, seed):
        return {"recovery_mean": (values[design][seed], "s")}

    return k8slab.sweep(run, {"design": list(values)}, 12, workers=1, **options)


@pytest.mark.parametrize("lacking", [(0, 0), (0, 4), (4, 0), (2, 3), (0, 8)])
def test_every_output_uses_the_shared_seeds_of_a_metric_that_some_runs_lack(lacking):
    rng = np.random.default_rng(3)
    values = 40 + 25 * np.arange(12) + rng.normal([[30], [0]], 3, (2, 12))
    values[0, : lacking[0]] = values[1, 12 - lacking[1] :] = np.nan
    pairs = 12 - sum(lacking)
    old, new = values[:, np.isfinite(values).all(axis=0)].mean(axis=1)
    result = recoveries({"old": values[0], "new": values[1]}, metric="recovery_mean")
    (row,) = result.differences().itertuples()
    assert (row.difference, row.pairs) == (pytest.approx(new - old), pairs)
    assert row.verdict == ("lower" if pairs >= 6 else "too few seeds")
    percent = 100 * row.difference / old

    text = result.text
    assert finding(result).means == pytest.approx([new, old], abs=0.5)
    assert (f"in {pairs} shared seeds" in text) == any(lacking)
    assert (f"but only {pairs} of the 12 seeds give the mean time to recover" in text) == (pairs < 6)
    assert_shows(result.table().iloc[1]["difference"], row.difference, row.low, row.high)

    latex = result.to_latex()
    line = next(line for line in latex.splitlines() if line.startswith("new &"))
    assert_shows(re.sub(r"\\phantom{.*?}|\$", "", line).split("&")[-1], percent)
    assert ("cover only the seeds in which both sides have a value" in latex) == any(lacking)

    assert result.plot().figure.axes[1].lines[-1].get_xdata() == pytest.approx([row.difference])
    assert_shows(result.plot.differences().texts[0].get_text().replace("−", "-"), percent)


def test_finding_follows_the_paired_seeds_if_its_means_go_the_other_way():
    slow = 100.0 + 100 * np.arange(12)
    values = {1: slow, 2: slow + 10, 3: np.where(np.arange(12) < 8, slow + 20, np.nan)}
    result = recoveries(values, metric="recovery_mean")
    assert result.means()["recovery_mean"].tolist() == [650, 660, 470]
    assert finding(result).values == [470, 450, 8, 20]


@pytest.mark.parametrize(("seeds", "verdict"), [(4, "too few seeds"), (12, "not detectable")])
def test_effects_of_a_grid_say_if_the_seeds_are_too_few(seeds, verdict):
    noise = np.random.default_rng(0).normal(100, 10, (2, 2, seeds))
    result = k8slab.sweep(lambda a, b, seed: noise[a, b, seed], {"a": [0, 1], "b": [0, 1]}, seeds, workers=1)
    assert set(result.effects()["verdict"]) == {verdict}


def test_effect_allows_for_the_choice_of_the_extremes():
    noise = np.random.default_rng(24).normal(100, 10, (6, 10))
    assert study(noise).effects()["verdict"][0] == "not detectable"
    assert study(noise + np.c_[[0, 0, 0, 8, 0, -8]]).effects()["verdict"][0] == "significant"
    assert finding(study(noise)).clarity is Clarity.UNCLEAR
    assert "needs at least 8 seeds" in study(noise[:, :6]).text


@pytest.mark.parametrize(
    ("small", "cell"),
    [
        (0.3 + np.arange(10) / 100, "0.34 (0.32 to 0.37)"),
        ((0.301 + np.arange(10) / 100) / 1e5, "0.0000035 (0.0000032 to 0.0000037)"),
        ([0.25] * 10, "0.25"),
        ([0.1 + 0.2 - 0.3] * 10, "0"),
        ([0] * 10, "0"),
    ],
)
def test_small_mean_keeps_two_digits_beside_a_large_one(small, cell):
    result = study([100 + 30 * np.arange(10), small])
    assert result.table().iloc[1, 1] == cell
    shown = shown_values(result.text).split()[0]
    assert float(shown) == pytest.approx(np.mean(small), rel=0.01, abs=1e-12)
    assert (shown == "0") == (cell == "0")


def test_added_column_is_exact_only_if_the_seeds_agree():
    result = study([[1] * 8, [2] * 8])
    result.frame["bill"] = 3 * result.frame["cost"]
    result.frame["delay"] = [10] * 8 + [8, 13] * 4
    rows = result.differences(metric=["bill", "delay"])
    assert rows[["difference", "verdict"]].to_numpy().tolist() == [[3, "higher"], [0.5, "not distinguishable"]]
    assert [result.effects(name)["verdict"][0] for name in ("bill", "delay")] == ["exact", "not detectable"]
