"""Recognize Kubernetes text that cannot be read: kubectl's output for people, metrics, and damaged JSON or YAML."""

import re
from collections.abc import Collection
from typing import Final

from k8slab.errors import InputError

USAGE_HEADINGS: Final = frozenset({"CPU(cores)", "MEMORY(bytes)"})
TOP_USAGE: Final = "CPU(cores) and MEMORY(bytes) are the current usage that `kubectl top` shows"
DUMP_COMMAND: Final = "kubectl get nodes,pods -A -o json > dump.json"

_START_CHARACTERS: Final = 4096
# For each kubectl command, the pattern of its output, and why the output cannot be used.
_OUTPUTS: Final = {
    "describe": (r"^Name: +\S+\s*\n(?:Roles|Namespace|Labels): ", "lacks the constraints and exact requests of pods"),
    "get": (r"^(?:NAMESPACE +)?NAME +(?!.*(?:CPU|CORE))(?:\S+ +)*AGE\b", "without -o has no resource amounts"),
    "top": (
        r"^(?:\S+ +){1,3}(?:CPU\(cores\) .*MEMORY\(bytes\)|(?i:CPU\(cores\) .*%.*MEMORY\(bytes\)))",
        "shows current usage, not node sizes or requests",
    ),
}
_METRICS: Final = re.compile(
    r"^(?:# TYPE \w+ (?:gauge|counter|summary|histogram|info|stateset)\s*$|kube_\w+\{\w+=\")", re.MULTILINE
)
_KIND: Final = re.compile(r"""(?<![\w.:/-])["']?kind["']?: *["']?([A-Z]\w*)(?=["'\s,}])""")


def reject_kubectl_text(text: str, name: str, *, allow_usage: bool = False) -> None:
    """Raise InputError, with the command that works, if a text is the output of kubectl describe, get or top.

    The same goes for a scrape of kube-state-metrics.
    """
    if _METRICS.search(text[:_START_CHARACTERS]) and not _KIND.search(text[:_START_CHARACTERS]):
        raise InputError(
            f"{name}: these are Prometheus metrics, as from kube-state-metrics. They lack the affinities and other "
            f"constraints of pods. Run `k8slab snapshot`, or: {DUMP_COMMAND}"
        )
    for command, (pattern, problem) in _OUTPUTS.items():
        if re.search(pattern, text[:_START_CHARACTERS], re.MULTILINE) and not (allow_usage and command == "top"):
            raise InputError(f"{name}: the output of `kubectl {command}` {problem}. Run: {DUMP_COMMAND}")


def has_top_headings(headings: Collection[str]) -> bool:
    """Return whether a table has the headings of `kubectl top`, in any letter case."""
    return set(map(str.lower, USAGE_HEADINGS)) <= set(map(str.lower, headings))


def is_top_output(headings: Collection[str]) -> bool:
    """Return whether kubectl's letter case, or its percentages, rule out that a person gave sizes such headings."""
    return USAGE_HEADINGS.issubset(headings) or (has_top_headings(headings) and "%" in "".join(headings))


def outer_kinds(text: str) -> set[str]:
    """Return the kinds of the outermost objects in text that may be damaged. Lists give the kind of their items.

    >>> outer_kinds('{"items": [{"involvedObject": {"kind": "Pod"}, "kind": "Event", "metadata": {')
    {'Event'}
    """
    is_json, depth, position = text.lstrip().startswith(("{", "[")), 0, 0
    by_depth: dict[int, set[str]] = {}
    for match in _KIND.finditer(text):
        if is_json:
            depth += text.count("{", position, match.start()) - text.count("}", position, match.start())
            position = match.start()
        else:
            depth = match.start() - text.rfind("\n", max(match.start() - 200, 0), match.start())
        if match[1] != "List":
            by_depth.setdefault(depth, set()).add(match[1].removesuffix("List"))
    return by_depth[min(by_depth)] if by_depth else set()
