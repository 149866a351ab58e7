"""Name the labels that pods require and no node has, for pods and nodes that were not read together."""

from collections.abc import Callable, Container, Iterable

import numpy as np

from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import NodeTerms, PodSpec, Requirement
from k8slab.domain.notices import Notice


def label_notices(specs: Codes[PodSpec], keys: Container[str], known: Iterable[Notice]) -> list[Notice]:
    """Return the notices for pods with these specs on nodes with these label keys, unless `known` has them."""
    report = Report()
    counts = np.bincount(specs.codes[specs.codes >= 0])
    for code in np.flatnonzero(counts).tolist():
        spec = specs.values[code]
        if missing := [key for key, _ in spec.node_selector if key not in keys]:
            report.add("missing-label", " and ".join(missing), counts.item(code))
        if rules := unmet_requirements(spec.node_required, lambda rule: rule.key not in keys):
            report.add("missing-affinity-label", ", ".join(sorted({rule.key for rule in rules})), counts.item(code))
    reported = {notice.code for notice in known}
    return [notice for notice in report.notices() if notice.code not in reported]


def unmet_requirements(terms: NodeTerms | None, is_lacking: Callable[[Requirement], bool]) -> list[Requirement]:
    """Return the rules of a node affinity that need a lacking label, if each of its alternative terms has one."""
    by_term = [
        [rule for rule in term.expressions if rule.operator in ("In", "Exists", "Gt", "Lt") and is_lacking(rule)]
        for term in terms or ()
    ]
    return [rule for rules in by_term for rule in rules] if all(by_term) else []
