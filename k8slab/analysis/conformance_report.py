"""The conformance report, a self-contained HTML file."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import pandas as pd

from k8slab.analysis.count_plot import counts_figure
from k8slab.analysis.page import template
from k8slab.units import counted, joined

if TYPE_CHECKING:
    from k8slab.conformance.runner import Conformance, Difference

_MAX_DIFFERENCES: Final = 50
_MAX_VALUE_LENGTH: Final = 600  # maximum length of a value in the table of differences


def render(result: Conformance) -> str:
    """Return the report as self-contained HTML. The output is deterministic."""
    manifest = result.manifest()
    shown = [(case, _clip_difference(difference)) for case, difference in result.differences(_MAX_DIFFERENCES)]
    kinds = _column_kinds(result)
    return template("conformance.html").render(
        title=_title(result),
        answer=result.text,
        scope=_answer(result),
        lead=_lead(result),
        facts=list(dict.fromkeys([(f"{result.suite.noun}s", f"{len(result.results):,}"), *_facts(result)])),
        suite=result.suite,
        categories=_categories(result),
        matrix={"kinds": kinds, "rows": _matrix(result, kinds)},
        others=_other_rows(result, kinds),
        differences=shown,
        differences_caption=_differences_caption(len(shown), len(result.differences())),
        manifest=manifest,
    )


def _lead(result: Conformance) -> dict[str, str]:
    rows = {category: (count - passed, passed) for category, (passed, count) in result.categories().items()}
    counts = pd.DataFrame.from_dict(rows, orient="index", columns=["failed", "passed"])
    unit = f"{result.suite.noun.capitalize()}s"
    return counts_figure(counts, f"{unit} by category", unit, ["failed"])


def _title(result: Conformance) -> str:
    cases = f"{len(result.results):,} {result.suite.noun}s"
    return f"{result.suite.name}: {result.passed:,} of {cases} pass"


def _answer(result: Conformance) -> str:
    if not result.results:
        return "No cases were found, which counts as a failure."
    compared = sum(result.compared.values())
    matching = sum(result.equal.values())
    if result.ok:
        parts = [f"{value} {name}" for name, value in _facts(result)]
        details = f": {joined(parts)}" if parts else ""
        return f"All recorded values match{details}."
    differences = counted(len(result.differences()), "difference")
    summary = f"{result.failed:,} of {len(result.results):,} {result.suite.noun}s fail, with {differences}."
    return f"{summary} {matching:,} of {compared:,} compared values match." if compared else summary


def _facts(result: Conformance) -> list[tuple[str, str]]:
    """Return the suite's headline counts, omitting those that are zero."""
    by_kind: Counter[str] = Counter()
    for (_, kind), count in result.compared.items():
        by_kind[kind] += count
    sums = {label: sum(by_kind[kind] for kind in kinds) for label, kinds in result.suite.facts.items()}
    return [(label, f"{count:,}") for label, count in sums.items() if count]


def _categories(result: Conformance) -> list[dict[str, str]]:
    differences: Counter[str] = Counter()
    for case in result.results:
        differences[case.category] += len(case.differences)
    return [
        {
            "category": category,
            "cases": f"{count:,}",
            "passed": f"{passed:,}",
            "failed": f"{count - passed:,}",
            "differences": f"{differences[category]:,}",
        }
        for category, (passed, count) in result.categories().items()
    ]


def _column_kinds(result: Conformance) -> list[str]:
    """Return the kinds of value that several plugins share, in first-seen order.

    These are the columns of the plugin table. Every other kind gets its own row in a second table.
    """
    plugin_counts = Counter(kind for name, kind in result.compared if name)
    return [kind for kind in dict.fromkeys(kind for _, kind in result.compared) if plugin_counts[kind] > 1]


def _matrix(result: Conformance, kinds: list[str]) -> list[dict[str, Any]]:
    """Return one row per plugin, with the count of each kind of value and the overall agreement."""
    names = sorted({name for name, kind in result.compared if kind in kinds})
    return [
        {
            "name": name,
            "cells": [_cell(result, (name, kind)) for kind in kinds],
            "agreement": _agreement(result, [(name, kind) for kind in kinds]),
        }
        for name in names
    ]


def _cell(result: Conformance, key: tuple[str, str]) -> dict[str, Any]:
    compared = result.compared.get(key)
    equal = result.equal.get(key, 0)
    if compared is None:
        return {"text": "", "differs": False}
    text = f"{compared:,}" if equal == compared else f"{equal:,} of {compared:,}"
    return {"text": text, "differs": equal != compared}


def _other_rows(result: Conformance, kinds: list[str]) -> list[dict[str, str]]:
    """Return the rows for the kinds of value that are not columns of the plugin table, sorted by kind."""
    return [
        {
            "what": f"{kind}, {name}" if name else kind,
            "compared": f"{count:,}",
            "equal": f"{result.equal.get((name, kind), 0):,}",
            "agreement": _agreement(result, [(name, kind)]),
        }
        for (name, kind), count in sorted(result.compared.items(), key=lambda item: item[0][1])
        if kind not in kinds
    ]


def _agreement(result: Conformance, keys: list[tuple[str, str]]) -> str:
    """Format the agreement in percent, rounded down so that 100 % means that all values match."""
    compared = sum(result.compared.get(key, 0) for key in keys)
    equal = sum(result.equal.get(key, 0) for key in keys)
    return f"{math.floor(10_000 * equal / compared) / 100:g} %"


def _clip_difference(difference: Difference) -> Difference:
    return replace(difference, expected=_clip(difference.expected), got=_clip(difference.got))


def _clip(text: str) -> str:
    return text if len(text) <= _MAX_VALUE_LENGTH else f"{text[:_MAX_VALUE_LENGTH]} ..."


def _differences_caption(shown: int, count: int) -> str:
    return f"{counted(count, 'difference')}:" if shown == count else f"The first {shown} of {count:,}:"
