"""Say why a difference is not significant although it may be real, and how many seeds would settle it."""

from collections.abc import Iterable

from k8slab.analysis.trials.contrast import NOT_RANKED, Contrast
lazy from k8slab.analysis.trials.statistics import Difference


def unsettled_note(*contrasts: Contrast) -> str:
    """Return `unsettled_text` for the ranked differences of some metrics."""
    tests = [test for one in contrasts for variant, test in one.tests.items() if one.verdict(variant) != NOT_RANKED]
    return unsettled_text(tests, is_resampled=any(one.trials.blocks for one in contrasts))


def unsettled_text(tests: Iterable[Difference], *, is_resampled: bool = False) -> str:
    """Explain the unsettled difference that needs the most seeds, or else a lack of seeds that allowed no test."""
    tests = [test for test in tests if not test.is_unseen]
    open_tests = [test for test in tests if test.is_unsettled]
    if not open_tests and all(test.verdict in ("equal", "too few seeds") for test in tests):
        open_tests = [test for test in tests if test.verdict == "too few seeds"]
    if not open_tests:
        return ""
    test = max(open_tests, key=lambda test: test.evidence.to_settle)
    found = test.evidence
    if test.lacks_pairs:
        return f"A significant difference needs at least {found.least} seeds."
    if test.verdict == "too few seeds":
        tied = f"{found.ties:,} of {found.pairs:,} {'is' if found.ties == 1 else 'are'} tied"
        cause = f"A test needs {found.least} seeds that differ, but {tied}"
    elif found.comparisons > 1:
        cause = f"An interval excludes zero, but its test fails after correction for {found.comparisons:,} comparisons"
    else:
        cause = f"An interval excludes zero, but the stricter sign-flip test gives p = {test.p_value:.2g}"
    remedy = "a longer trace" if is_resampled else f"about {found.to_settle:,} seeds"
    return f"{cause}; {remedy} would {'settle it' if test.is_unsettled else 'allow a test'}."
