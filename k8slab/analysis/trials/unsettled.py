"""Say why a difference is not significant although it may be real, and how many seeds would settle it."""

from collections.abc import Iterable

from k8slab.analysis.trials.contrast import Clarity, Contrast
from k8slab.analysis.trials.findings import sentence


def unsettled_note(*contrasts: Contrast) -> str:
    """Return the `seeds_advice` for a table that has all differences in some metrics."""
    return seeds_advice((contrast, variant) for contrast in contrasts for variant in contrast.others)


def seeds_advice(differences: Iterable[tuple[Contrast, int]]) -> str:
    """Explain the unsettled difference that needs the most seeds, or else a lack of seeds that allowed no test.

    differences : those that the reader sees, each as a contrast and the number of a variant
    """
    tests = {
        (contrast, variant): contrast.tests[variant]
        for contrast, variant in differences
        if contrast.clarity(variant) not in (Clarity.NOT_RANKED, Clarity.EQUAL)
    }
    candidates = [key for key, test in tests.items() if test.is_unsettled]
    if not candidates and all(test.verdict == "too few seeds" for test in tests.values()):
        candidates = list(tests)
    if not candidates:
        return ""
    contrast, variant = max(candidates, key=lambda key: tests[key].evidence.to_settle)
    test = tests[contrast, variant]
    evidence = test.evidence
    if test.lacks_pairs:
        lack = f", but {contrast.missing_pairs}" if contrast.missing_pairs else ""
        return f"A significant difference needs at least {evidence.least} seeds{lack}."
    if test.verdict == "too few seeds":
        cause = f"cannot be tested, because it is zero in {evidence.ties:,} of {evidence.pairs:,} seeds"
    elif evidence.comparisons > 1:
        cause = f"is not significant after the correction for {evidence.comparisons:,} comparisons"
    else:
        cause = f"is not significant (p = {test.p_value:.2g}), although its interval excludes zero"
    remedy = "a longer trace" if contrast.trials.blocks else f"about {evidence.to_settle:,} seeds"
    gain = "settle it" if test.is_unsettled else "allow a test"
    return sentence(f"{contrast.name_difference(variant)} {cause}; {remedy} would {gain}")
