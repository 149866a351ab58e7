"""Plain text is ASCII, and HTML, LaTeX and plots have typographic symbols."""

import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab._typography import typeset, typeset_html
from k8slab.analysis import style
from tests.support.paths import ROOT


@pytest.mark.parametrize(
    ("plain", "shown"),
    [
        ("-0.06 (-1,200 to -3)", "−0.06 (−1,200 to −3)"),
        ("ceil(2 replicas x 150 / 80)", "ceil(2 replicas × 150 / 80)"),
        ("5 us (*)", "5 µs †"),
    ],
)
def test_own_symbols_are_typeset(plain, shown):
    assert typeset(plain) == shown


@pytest.mark.parametrize(
    "text", ["node-1", "8xA100", "2 us-east-1", "weight=-1", "--gpus 8", "1e-05", "2024-01-02", 'f(-1, {"a": -2})', "-"]
)
def test_names_and_code_stay(text):
    assert typeset(text) == text


@pytest.mark.parametrize("name", ["tier -1", "burst -5%", "2 x 4 GPUs", "rack x 2", "east 2 us", "5 us pool"])
def test_name_with_a_number_stays_in_a_sentence(name):
    assert typeset(f"{name} differs from {name} by -3, or 5 us.") == f"{name} differs from {name} by −3, or 5 µs."


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_report_names_every_variant_as_the_user_wrote_it():
    names = ["-1 first", "new (*)", "2 us", "a +/- 1", "plain"]
    result = k8slab.sweep(lambda rule, seed: {"gain": -len(rule)}, {"rule": names}, seeds=2, workers=1, progress=False)
    report = result._report_html()
    few = k8slab.sweep(lambda rule, seed: {"gain": seed}, {"rule": names[:3]}, seeds=2, workers=1, progress=False)
    assert f"Gain by rule ({', '.join(names[:3])})</h1>" in few._report_html()
    for html in report, result._repr_html_():
        assert "−7" in html
        assert not any(changed in html for changed in ("−1 first", "new †", "µs", "a ± 1"))


def test_html_keeps_its_tags_code_and_scripts():
    kept = '<svg viewBox="0 -1 2 2"></svg><pre><code>a = -1</code></pre><script>b = 1 -2</script>'
    assert typeset_html(f"{kept}<p>-1.5 % at p &lt;= 0.05</p>") == f"{kept}<p>−1.5\u00a0% at p ≤ 0.05</p>"


def test_plot_has_a_minus_sign():
    ax = style.finish(Figure().subplots(), "Gain of -1", "x", "y", note="from -2")
    assert (ax.get_title("left"), ax.texts[0].get_text()) == ("Gain of −1", "from −2")


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_negative_mean_is_ascii_only_in_plain_text():
    result = k8slab.sweep(lambda a, seed: {"gain": -15 * a}, {"a": [1, 2]}, seeds=2, workers=1, progress=False)
    for plain in (result.text, result.table().to_string()):
        assert plain.isascii()
        assert "-30" in plain
    for html in (result._repr_html_(), result.table()._repr_html_(), result._report_html()):
        assert "−30" in html
    assert "$-$30" in result.to_latex()


@pytest.mark.long
@pytest.mark.parametrize("folder", ["v0_2/stored/counterfactual", "v0_5/stored/run"])
def test_sentences_that_an_earlier_release_saved_are_ascii(folder):
    result = k8slab.load(ROOT / "tests" / "compat" / folder)
    assert (result.text + result.methods()).isascii()
