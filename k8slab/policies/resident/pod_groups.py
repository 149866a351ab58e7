"""Which selector classes belong to which counted groups of pods, as both are added one at a time.

An addition costs time for the classes or selectors that share a label value with it, not for all of them.
"""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from k8slab.domain.cluster.columns import Tolerations
from k8slab.domain.cluster.pod_spec import HostPort, PodSpec, Selector
from k8slab.domain.cluster.selectors import selects
from k8slab.domain.growing_table import GrowingTable
from k8slab.policies.selection.specs import ListedTerm, listed_terms

_Label = tuple[str, str]


class SelectorClass(NamedTuple):
    """What the inter-pod plugins read of a pod.

    spec           : the pod's spec
    tolerations    : the pod's tolerations
    labels         : NAMESPACE, and the labels that some selector uses
    is_terminating : whether the pod is terminating
    """

    spec: PodSpec
    tolerations: Tolerations
    labels: tuple[_Label, ...]
    is_terminating: bool


class Selected(NamedTuple):
    """The pods that match a selector."""

    selector: Selector | None
    with_terminating: bool = True


class Carrying(NamedTuple):
    """The pods that have an affinity term or a host port."""

    item: ListedTerm | HostPort


PodGroup = Selected | Carrying


class _SelectorIndex[T]:
    """Finds the items whose selector matches some labels, without testing every selector.

    An item is listed under the labels of one `In` requirement of its selector, since a match must have one of them.
    Items without such a requirement are unlisted, and are always tested.
    """

    def __init__(self) -> None:
        self._by_label: GrowingTable[_Label, list[tuple[Selector, T]]] = GrowingTable(list)
        self._unlisted: list[tuple[Selector, T]] = []

    def add(self, selector: Selector | None, item: T) -> None:
        if selector is None:
            return
        labels = _rarest_labels(selector, self._by_label)
        if labels is None:
            self._unlisted.append((selector, item))
        for label in labels or ():
            self._by_label[label].append((selector, item))

    def matching(self, labels: Mapping[str, str]) -> list[T]:
        listed = [entry for label in labels.items() for entry in self._by_label.get(label, ())]
        return [item for selector, item in (*self._unlisted, *listed) if selects(selector, labels)]


def _rarest_labels[T](selector: Selector, listed: Mapping[_Label, list[T]]) -> set[_Label] | None:
    """Return the labels of the `In` requirement under which the fewest items are listed, or None if there is none."""
    options = [{(rule.key, value) for value in rule.values} for rule in selector if rule.operator == "In"]
    return min(options, key=lambda labels: sum(len(listed.get(label, ())) for label in labels), default=None)


class PodGroups:
    """The known selector classes, and the groups that they belong to.

    classes : the classes, by number
    ports   : the host ports of all classes
    carried : the number of distinct terms and host ports
    """

    # For checkpoints: this list only grows, so its length is enough to restore it.
    _append_only = ("classes",)

    def __init__(self) -> None:
        self.classes: list[SelectorClass] = []
        self.ports: list[HostPort] = []
        # By label, the numbers of the classes that have it.
        self._by_label: GrowingTable[_Label, list[int]] = GrowingTable(list)
        # The affinity terms of all classes, and the groups that `members` has listed, by their selectors.
        self._terms: _SelectorIndex[ListedTerm] = _SelectorIndex()
        self._selectors: _SelectorIndex[Selected] = _SelectorIndex()
        # By group and then by class: what one pod of the class adds to the size of the group.
        self._carriers: GrowingTable[Carrying, dict[int, int]] = GrowingTable(dict)
        self._selected: GrowingTable[Selected, dict[int, int]] = GrowingTable(dict)

    @property
    def carried(self) -> int:
        return len(self._carriers)

    def labels_of(self, number: int) -> dict[str, str]:
        """Return the labels of a class."""
        return dict(self.classes[number].labels)

    def add_class(self, added: SelectorClass) -> dict[PodGroup, int]:
        """Add a class. Return what one of its pods adds to the size of each group that `members` has listed."""
        number = len(self.classes)
        labels = dict(added.labels)
        self.classes.append(added)
        for label in added.labels:
            self._by_label[label].append(number)
        gains: dict[PodGroup, int] = {}
        items: list[ListedTerm | HostPort] = [*listed_terms(added.spec), *added.spec.ports]
        for item, times in Counter(items).items():
            self._carriers_of(item)[number] = gains[Carrying(item)] = times
        for group in self._selectors.matching(labels):
            if group.with_terminating or not added.is_terminating:
                self._selected[group][number] = gains[group] = 1
        return gains

    def _carriers_of(self, item: ListedTerm | HostPort) -> dict[int, int]:
        if Carrying(item) not in self._carriers:
            if isinstance(item, HostPort):
                self.ports.append(item)
            else:
                term = item[2]
                self._terms.add(term.selector, item)
        return self._carriers[Carrying(item)]

    def terms_selecting(self, number: int) -> list[ListedTerm]:
        """Return the terms of all classes whose selector matches a class, whatever their namespaces are."""
        return self._terms.matching(self.labels_of(number))

    def members(self, group: PodGroup) -> Mapping[int, int]:
        """Return the classes of a group, with what one pod of each adds to its size."""
        if isinstance(group, Carrying):
            return self._carriers[group]
        if group not in self._selected:
            self._selected[group] = dict.fromkeys(self._search(group), 1)
            self._selectors.add(group.selector, group)
        return self._selected[group]

    def _search(self, group: Selected) -> list[int]:
        if group.selector is None:
            return []
        labels = _rarest_labels(group.selector, self._by_label)
        if labels is None:
            candidates = list(range(len(self.classes)))
        else:
            candidates = [number for label in labels for number in self._by_label.get(label, ())]
        if not group.with_terminating:
            candidates = [number for number in candidates if not self.classes[number].is_terminating]
        return [number for number in candidates if selects(group.selector, self.labels_of(number))]
