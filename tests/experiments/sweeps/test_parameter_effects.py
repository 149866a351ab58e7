"""The effects of a grid's parameters: planted effects, interactions and noise."""

import numpy as np
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab.analysis.trials.contrast import Clarity
from tests.support.answers import finding, findings, numbers

GRID = {"a": [0, 1], "b": [0, 1, 2], "c": [0, 1]}


def swept(formula, seeds=10, noise=0.1, grid=GRID):
    """Sweep a formula with noise in each run, and a larger offset per seed, which pairing must cancel."""

    def trial(seed, a=0, b=0, c=0):
        return {"latency": formula(a, b, c) + noise * (50 * seed + np.random.default_rng([seed, a, b, c]).normal())}

    return k8slab.sweep(trial, grid, seeds, workers=1, progress=False)


@pytest.mark.long
def test_planted_effects_come_by_size_and_the_idle_parameter_is_named():
    result = swept(lambda a, b, c: -3 * a + 5 * b)
    frame = result.effects()
    assert frame["parameter"].tolist() == ["b", "a", "c"]
    assert frame["effect"].tolist() == pytest.approx([10, -3, 0], abs=0.1)
    assert frame["distinguishable"].tolist() == [True, True, False]
    of_b, of_a, idle = findings(result)
    assert (of_b.variant, of_b.condition, of_b.means) == ("b=2", "a=1, c=1", [29.5, 19.4])
    assert (of_a.variant, of_a.values[2]) == ("a=1", pytest.approx(-3, abs=0.2))
    assert (idle.variant, idle.baseline) == ("", "c=0")


@pytest.mark.long
def test_effect_that_reverses_is_given_in_place_of_its_average():
    result = swept(lambda a, b, c: a * (10 - 18 * c) + b, noise=0)
    row = result.effects().set_index("parameter").loc["a"]
    assert row[["effect", "depends_on", "strongest", "weakest", "verdict"]].tolist() == [1, "c", 10, -8, "exact"]
    (of_a,) = (found for found in findings(result) if found.variant == "a=1")
    assert list(map(numbers, of_a.sentences)) == [[10, 0], [-8, 0]]


@pytest.mark.long
def test_only_a_strong_dependence_replaces_the_average():
    assert not swept(lambda a, b, c: 10 * (a + c) + a * c).effects()["depends_on"].any()
    parity = swept(lambda a, b, c: 9 * (a ^ b ^ c), noise=0, grid=GRID | {"b": [0, 1]})
    assert parity.effects()["depends_on"].tolist() == ["b, c", "a, c", "a, b"]


@pytest.mark.long
def test_few_seeds_give_estimates_and_no_verdict():
    result = swept(lambda a, b, c: 9 * a, seeds=3)
    assert not result.effects()["distinguishable"].any()
    assert "may be chance" in result.text


@pytest.mark.long
def test_hundredfold_effect_is_not_called_chance():
    result = swept(lambda a, b, c: 10**b, grid={"a": [0, 1, 2], "b": [0, 1, 2]})
    assert (finding(result).variant, finding(result).clarity) == ("b=2", Clarity.SIGNIFICANT)
    assert "chance" not in result.text


@pytest.mark.long
def test_grid_with_failed_runs_has_no_effects():
    with pytest.warns(RuntimeWarning, match="runs failed"):
        result = swept(lambda a, b, c: 1 / (a + b), seeds=2)
    with pytest.raises(k8slab.errors.InputError, match="complete values of latency"):
        result.effects()


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_plots_and_report_name_the_parameters_that_matter():
    result = swept(lambda a, b, c: a + 9 * c)
    ax = result.plot(ax=Figure().subplots())
    assert (ax.get_xlabel(), ax.get_legend().get_title().get_text()) == ("c", "a")
    assert result.plot.means(ax=Figure().subplots()).get_yticklabels()[1].get_text() == "a=0, b=0, c=1"
    assert "Latency by a (0, 1), b (0, 1, 2) and c (0, 1)" in result._report_html()


@pytest.mark.long
@pytest.mark.parametrize("sweeps", [40, pytest.param(400, marks=pytest.mark.release)])
@pytest.mark.parametrize(
    ("distribution", "metrics"), [pytest.param("normal", "x", marks=pytest.mark.release), ("lognormal", "xyz")]
)
def test_noise_rarely_has_an_effect(distribution, metrics, sweeps):
    def trial(a, b, seed):
        draw = getattr(np.random.default_rng([seed, a, b]), distribution)
        return {name: draw() for name in metrics}

    claims = 0
    for first in range(0, 10 * sweeps, 10):
        result = k8slab.sweep(trial, {"a": [0, 1], "b": [0, 1, 2]}, range(first, first + 10), workers=1, progress=False)
        claims += not result.text.startswith(("Changing a or b has no", "Changing b or a has no"))
    print(claims, "of", sweeps)
    # The expected 5 %, and two standard errors.
    assert claims <= 0.05 * sweeps + 2 * (0.05 * 0.95 * sweeps) ** 0.5


def test_seeds_without_any_difference_do_not_hide_an_effect():
    result = k8slab.sweep(lambda a, b, c, seed: a * max(seed - 4, 0), GRID, workers=1, progress=False)
    assert result.effects()["verdict"].tolist() == ["too few seeds", "not detectable", "not detectable"]
