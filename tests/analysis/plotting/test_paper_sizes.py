"""Tables fit the width of a page, and figures suit their font."""

import pickle
import re
import shutil
import subprocess

import matplotlib.pyplot as plt
import numpy as np
import pytest

import k8slab
from tests.support.result_kinds import KINDS

pytestmark = pytest.mark.long

METRICS = ["energy_kwh", "mean_wait_s"]


def study(*policies, **question):
    def trial(policy, load, seed):
        noise = np.random.default_rng([seed, load, len(policy)]).normal(size=2)
        return {"energy_kwh": 2 + load / 50 + 0.05 * noise[0], "mean_wait_s": load + len(policy) + noise[1]}

    return k8slab.sweep(trial, {"policy": ["kube-default", *policies], "load": [30, 60]}, 8, workers=1, **question)


def numbers(latex):
    return set(re.findall(r"\d+\.\d+", re.sub(r"\\phantom{.*?}", "", latex)))


@pytest.mark.parametrize("question", [{}, {"metric": METRICS}])
def test_narrow_table_has_more_blocks_and_the_same_numbers(question):
    result = study("most-allocated", **question)
    wide, narrow = result.to_latex(width=10), result.to_latex(width=2.5)
    assert wide.count(r"\toprule") == 1 < narrow.count(r"\toprule")
    assert numbers(wide) == numbers(narrow) == numbers(result.to_latex())
    assert int(re.search(r"\\parbox{(\d+)pt}", narrow)[1]) <= 2.5 * 72.27


def test_width_that_is_invalid_or_too_small_is_an_error():
    result = study("most-allocated")
    for width, message in (0.5, "does not fit"), (-1, "positive"), ("colum", "column"):
        with pytest.raises(k8slab.InputError, match=message):
            result.to_latex(width=width)


@pytest.mark.skipif(not shutil.which("pdflatex"), reason="needs pdflatex, which .ci/run latex installs")
@pytest.mark.parametrize("inches", [3.33, 5.39])
def test_tables_fit_a_thesis_in_pdflatex(inches, tmp_path):
    results = [study("most-allocated"), study("WEIGHTED_MEMORY_AND_POWER_" * 2, metric=METRICS)]
    results += [KINDS[kind]() for kind in ("run", "replay", "counterfactual")]
    preamble = rf"\documentclass[12pt,a4paper]{{report}}\usepackage{{booktabs}}\setlength\textwidth{{{inches}in}}"

    def overflows(**options):
        tables = "\n".join(result.to_latex(**options) for result in results)
        (tmp_path / "thesis.tex").write_text(rf"{preamble}\begin{{document}}{tables}\end{{document}}")
        command = ["pdflatex", "-interaction=nonstopmode", "thesis"]
        return (
            "Overfull \\hbox"
            in subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
        )

    assert overflows()
    assert not overflows(width=inches)


@pytest.mark.parametrize(("font_size", "factor"), [(8, 1), (18, 1.8)])
def test_figure_grows_with_the_font_unless_the_user_has_sized_it(font_size, factor):
    result = study("most-allocated")
    default = result.plot.means().figure.get_size_inches()
    with plt.rc_context({"font.size": font_size}):
        assert result.plot.means().figure.get_size_inches() == pytest.approx(factor * default)
        _, ax = plt.subplots(figsize=(9, 6))
        assert result.plot.means(ax=ax).figure.get_size_inches().tolist() == [9, 6]


def test_figure_survives_a_pickle():
    ax = pickle.loads(pickle.dumps(study("most-allocated").plot.means()))
    assert ax.xaxis.get_major_formatter()(12000) == "12,000"
