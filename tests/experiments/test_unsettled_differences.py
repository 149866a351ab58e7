"""A verdict that is not significant says whether the test could have passed, and how many seeds it needs."""

import numpy as np
import pytest

import k8slab
from k8slab.analysis.trials.statistics import paired_differences
from k8slab.analysis.trials.unsettled import unsettled_note
from tests.support.answers import numbers


def differences(*gaps):
    return paired_differences(np.array(gaps, dtype=float), np.zeros(len(gaps[0])))


@pytest.mark.parametrize(
    ("gaps", "verdict"),
    [
        ([1] * 6 + [0] * 4, "higher"),  # p is 2 / 2**6
        ([1] * 5 + [0] * 5, "too few seeds"),
        ([1, -1] * 3 + [0] * 4, "not distinguishable"),
        ([1, -1] * 2 + [0] * 6, "too few seeds"),
        ([0] * 10, "equal"),
    ],
)
def test_tied_seeds_are_no_evidence(gaps, verdict):
    assert differences(gaps)[0].verdict == verdict


def test_difference_that_passes_the_correction_despite_ties_stays_significant():
    assert [test.verdict for test in differences([1] * 10, [1] * 6 + [0] * 4)] == ["higher", "higher"]


@pytest.mark.long
def test_interval_without_zero_names_the_correction_and_enough_seeds():
    gaps = [3, 2, 4, 1, 3, -1, 2, -1, 3, 2]
    noise = [1, -1] * 5

    def note(*columns):
        return unsettled_note(
            k8slab.sweep(
                lambda x, seed: [[0] * 10, *columns][x][seed], {"x": range(len(columns) + 1)}, workers=1, progress=False
            )._contrast()
        )

    # The mean is 1.8 and the deviation 1.687, so ((2.638 + 0.842) * 1.687 / 1.8)**2 + 2.638**2 / 2 is 14.1.
    assert numbers(note(gaps, *[noise] * 5)) == [6, 15]
    assert note(gaps) == note(noise) == ""


def bins(algorithm, size, seed):
    return {"bins": 100 + seed - (0 if algorithm == "base" or seed == 0 else 8 + (seed + size) % 3)}


@pytest.mark.long
def test_text_and_note_give_the_seeds_that_settle_a_win_with_one_tie(undrawn):
    def study(seeds):
        grid = {"algorithm": ["base", *"abcd"], "size": range(5)}
        return k8slab.sweep(bins, grid, seeds, workers=1, metric="bins", better="lower", progress=False)

    result = study(10)
    note = "1 of 10 seeds; about 13 seeds"
    assert set(result.differences()["verdict"]) == {"too few seeds"}
    assert [text.count(note) for text in (result.text, result.to_latex(), result._report_html())] == [1, 1, 1]
    settled = study(13)
    assert set(settled.differences()["verdict"]) == {"lower"}
    assert "settle" not in settled.text + settled.to_latex()
