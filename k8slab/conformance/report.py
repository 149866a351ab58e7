"""The conformance report, a self-contained HTML file."""

import math
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

import pandas as pd

from k8slab.analysis.plotting.count_plot import counts_figure
from k8slab.analysis.reports.page import Cell, Image, Section, inputs_section, report_page, section
from k8slab.units import counted, joined
lazy from k8slab.conformance.runner import Conformance

_MAX_DIFFERENCES: Final = 50
_MAX_VALUE_LENGTH: Final = 600  # maximum length of a value in the table of differences


def render(result: Conformance) -> str:
    """Return the report as self-contained HTML. The output is deterministic."""
    suite = result.suite
    manifest = result.manifest()
    sections = [
        section("Pass criteria", f"{suite.rule} Recorded from {suite.source}."),
        _categories(result),
        *_agreement_sections(result),
        _differences(result),
        _inputs(result, manifest),
    ]
    return report_page(
        "conformance",
        f"{suite.name}: {result.passed:,} of {len(result.results):,} {suite.noun}s pass",
        result.text,
        sections,
        lead=_lead(result),
        facts=dict.fromkeys([(f"{suite.noun}s", f"{len(result.results):,}"), *_facts(result)]),
        manifest=manifest,
        scope=_answer(result),
    )


def _lead(result: Conformance) -> Image:
    rows = {category: (count - passed, passed) for category, (passed, count) in result.categories().items()}
    counts = pd.DataFrame.from_dict(rows, orient="index", columns=["failed", "passed"])
    unit = f"{result.suite.noun.capitalize()}s"
    return counts_figure(counts, f"{unit} by category", unit, ["failed"])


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


def _categories(result: Conformance) -> Section:
    differences: Counter[str] = Counter()
    for case in result.results:
        differences[case.category] += len(case.differences)
    rows = []
    for category, (passed, count) in result.categories().items():
        failed = Cell(f"{count - passed:,}", tag="b" if passed < count else "")
        rows.append([category, f"{count:,}", f"{passed:,}", failed, f"{differences[category]:,}"])
    columns = ["category", f"{result.suite.noun}s", "passed", "failed", "differences"]
    return section("By category", table=pd.DataFrame(rows, columns=columns))


def _agreement_sections(result: Conformance) -> list[Section]:
    """Return a table of the kinds of value that several plugins share, and one with a row for every other kind."""
    plugin_counts = Counter(kind for name, kind in result.compared if name)
    kinds = [kind for kind in dict.fromkeys(kind for _, kind in result.compared) if plugin_counts[kind] > 1]
    rows = []
    for name in sorted({name for name, kind in result.compared if kind in kinds}):
        keys = [(name, kind) for kind in kinds]
        rows.append([name, *(_cell(result, key) for key in keys), _agreement(result, keys)])
    others = [
        [f"{kind}, {name}" if name else kind, _cell(result, (name, kind)), _agreement(result, [(name, kind)])]
        for name, kind in sorted(result.compared, key=lambda key: key[1])
        if kind not in kinds
    ]
    noun = "plugin" if result.suite.name == "kube-scheduler" else "rule"
    text = "Each cell shows the number of values compared. If any differ, it shows how many match. "
    text += result.suite.counting
    sections = [section(f"By {noun}", text, table=pd.DataFrame(rows, columns=[noun, *kinds, "agreement"]))]
    if others:
        sections.append(section("Other values", table=pd.DataFrame(others, columns=["value", "compared", "agreement"])))
    return sections


def _cell(result: Conformance, key: tuple[str, str]) -> Cell:
    if key not in result.compared:
        return Cell("")
    compared, equal = result.compared[key], result.equal.get(key, 0)
    return Cell(f"{compared:,}") if equal == compared else Cell(f"{equal:,} of {compared:,}", tag="b")


def _agreement(result: Conformance, keys: list[tuple[str, str]]) -> str:
    """Format the agreement in percent, rounded down so that 100 % means that all values match."""
    compared = sum(result.compared.get(key, 0) for key in keys)
    equal = sum(result.equal.get(key, 0) for key in keys)
    return f"{math.floor(10_000 * equal / compared) / 100:g} %"


def _differences(result: Conformance) -> Section:
    rows = [
        [Cell(case, one.where), Cell(one.node, one.plugin), _value(one.expected), _value(one.got)]
        for case, one in result.differences(_MAX_DIFFERENCES)
    ]
    count = len(result.differences())
    text = f"{counted(count, 'difference')}:" if len(rows) == count else f"The first {len(rows)} of {count:,}:"
    table = pd.DataFrame(rows, columns=[result.suite.noun, "node, plugin", "expected", "actual"])
    return section("Differences", text if count else "None.", table=table, plain=True)


def _value(text: str) -> Cell:
    return Cell(text if len(text) <= _MAX_VALUE_LENGTH else f"{text[:_MAX_VALUE_LENGTH]} ...", tag="code")


def _inputs(result: Conformance, manifest: Mapping[str, Any]) -> Section:
    suite = result.suite
    rows = [
        ("suite", suite.name),
        *((name, f"sha256 {sha256}") for name, sha256 in manifest["files"].items()),
        ("result", f"{result.passed} passed, {result.failed} failed, sha256 {manifest['result']['sha256']}"),
    ]
    text = f"The command below repeats this run and writes the computed values, one JSON line per {suite.noun}."
    command = f"k8slab conform {suite.name} {' '.join(manifest['files'])} --actual actual.jsonl"
    return inputs_section(rows, manifest["versions"], text, script=command)
