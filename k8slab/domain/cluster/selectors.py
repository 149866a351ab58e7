"""Kubernetes label and node selector matching, for single objects and for columns."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Mask
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.pod_spec import NodeTerm, NodeTerms, Requirement, Selector

_LABEL_VALUE: Final = re.compile(r"(?:[A-Za-z0-9](?:[-_.A-Za-z0-9]*[A-Za-z0-9])?)?")
_INTEGER: Final = re.compile(r"[+-]?[0-9]+")
_INT64: Final = 2**63
# Stands for the namespace among the labels of a pod. It is not a valid label key.
NAMESPACE: Final = "(namespace)"


def value_matches(rule: Requirement, value: str | None) -> bool:
    """Return whether a label value (None if the label is missing) satisfies a label selector requirement.

    >>> value_matches(Requirement("app", "NotIn", ("web",)), None)
    True
    """
    if rule.operator == "In":
        return value is not None and value in rule.values
    if rule.operator == "NotIn":
        return value is None or value not in rule.values
    if rule.operator == "Exists":
        return value is not None
    return rule.operator == "DoesNotExist" and value is None


def node_value_matches(rule: Requirement, value: str | None) -> bool:
    """Return whether a label value satisfies a node selector requirement, which also supports Gt and Lt.

    An invalid requirement matches nothing. This includes one with a value that is not a valid label value.

    >>> node_value_matches(Requirement("cores", "Gt", ("9",)), "010")
    True
    >>> node_value_matches(Requirement("cores", "Gt", ("-9",)), "010")
    False
    """
    if not _are_label_values(rule.values):
        return False
    if rule.operator in ("Gt", "Lt"):
        bound = _int64(rule.values[0]) if len(rule.values) == 1 else None
        number = None if value is None else _int64(value)
        if bound is None or number is None:
            return False
        return number > bound if rule.operator == "Gt" else number < bound
    if bool(rule.values) != (rule.operator in ("In", "NotIn")):
        return False
    return value_matches(rule, value)


def selects(selector: Selector | None, labels: Mapping[str, str]) -> bool:
    """Return whether a label selector matches these labels. None matches nothing, and () matches everything."""
    return selector is not None and all(value_matches(rule, labels.get(rule.key)) for rule in selector)


def in_namespaces(namespaces: tuple[str, ...], selector: Selector | None) -> Selector | None:
    """Restrict a selector to these namespaces, for labels that include NAMESPACE."""
    return None if selector is None else (*selector, Requirement(NAMESPACE, "In", namespaces))


class SelectorIndex:
    """An index from labels to selectors. Each selector is listed under the rarest values that it requires.

    >>> index = SelectorIndex([(Requirement("app", "In", ("db",)),), (Requirement("app", "In", ("web",)),), (), None])
    >>> index.matching({"app": "web"})
    [1, 2]
    """

    def __init__(self, selectors: Sequence[Selector | None]) -> None:
        self._selectors = selectors
        self._by_label: dict[tuple[str, str], list[int]] = {}
        self._unlisted: list[int] = []
        uses = Counter((rule.key, rule.values) for selector in selectors for rule in selector or ())
        for number, selector in enumerate(selectors):
            if rules := [(rule.key, rule.values) for rule in selector or () if rule.operator == "In"]:
                key, values = min(rules, key=uses.__getitem__)
                for value in set(values):
                    self._by_label.setdefault((key, value), []).append(number)
            elif selector is not None:
                self._unlisted.append(number)

    def matching(self, labels: Mapping[str, str]) -> list[int]:
        """Return the positions of the selectors that match these labels, in ascending order."""
        candidates = list(self._unlisted)
        for label in labels.items():
            candidates += self._by_label.get(label, ())
        return [number for number in sorted(candidates) if selects(self._selectors[number], labels)]


@lru_cache(maxsize=1024)  # called with the same argument for each value of a column
def _are_label_values(values: tuple[str, ...]) -> bool:
    return all(len(value) <= 63 and _LABEL_VALUE.fullmatch(value) for value in values)


def _int64(text: str) -> int | None:
    number = int(text) if _INTEGER.fullmatch(text) else _INT64
    return number if -_INT64 <= number < _INT64 else None


# -- columns -------------------------------------------------------------------


def selector_mask(selector: Selector | None, labels: Mapping[str, Codes[str]], count: int) -> Mask:
    """Return bool[count]: the rows that a label selector matches."""
    if selector is None:
        return np.zeros(count, dtype=np.bool_)
    mask = np.ones(count, dtype=np.bool_)
    for rule in selector:
        mask &= _rule_mask(rule, labels.get(rule.key), count, value_matches)
    return mask


def node_terms_mask(terms: NodeTerms | None, labels: Mapping[str, Codes[str]], names: Names) -> Mask:
    """Return bool[N]: the nodes that match any of the terms. None matches all nodes."""
    if terms is None:
        return np.ones(len(names), dtype=np.bool_)
    mask = np.zeros(len(names), dtype=np.bool_)
    for term in terms:
        mask |= node_term_mask(term, labels, names)
    return mask


def node_term_mask(term: NodeTerm, labels: Mapping[str, Codes[str]], names: Names) -> Mask:
    """Return bool[N]: the nodes that match one term. An empty term matches none."""
    if not term.expressions and not term.fields:
        return np.zeros(len(names), dtype=np.bool_)
    mask = np.ones(len(names), dtype=np.bool_)
    for rule in term.expressions:
        mask &= _rule_mask(rule, labels.get(rule.key), len(names), node_value_matches)
    for rule in term.fields:
        mask &= _field_mask(rule, names)
    return mask


def _rule_mask(rule: Requirement, column: Codes[str] | None, count: int, matches: Any) -> Mask:
    if column is None:
        return np.full(count, matches(rule, None), dtype=np.bool_)
    if rule.operator == "In" and len(rule.values) == 1:
        # Avoids testing every value, which is quadratic if a thousand deployments each select their own.
        return column.equals(rule.values[0])
    # Test each distinct value once instead of each row.
    verdicts = [matches(rule, value) for value in column.values]
    return np.array([*verdicts, matches(rule, None)], dtype=np.bool_)[column.codes]


def _field_mask(rule: Requirement, names: Names) -> Mask:
    """Match a matchFields requirement. Only metadata.name with exactly one value can match."""
    if rule.key != "metadata.name" or len(rule.values) != 1 or rule.operator not in ("In", "NotIn"):
        return np.zeros(len(names), dtype=np.bool_)
    mask = np.zeros(len(names), dtype=np.bool_)
    row = names.row(rule.values[0])
    if row >= 0:
        mask[row] = True
    return mask if rule.operator == "In" else ~mask
