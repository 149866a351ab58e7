"""The applied objects that the user has reviewed.

Accepted objects are simulated like all others. A notice that only they cause does not rule out an ok answer, unless the
notice says that the cluster refuses the change.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from typing import Final, NamedTuple

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.operations.what_if.applying.manifest_files import Manifest, Manifests
from k8slab.operations.what_if.checks.verdict import is_refusal
from k8slab.units import counted, joined

_ENTRY: Final = re.compile(r"(?P<kind>[A-Za-z][\w.-]*)(?:(?:/(?P<namespace>[^/\s]+))?/(?P<name>[^/\s]+))?")


class Pattern(NamedTuple):
    """One entry of `accept`. A part that it omits is None."""

    kind: str
    namespace: str | None
    name: str | None

    @classmethod
    def parse(cls, text: str) -> Pattern:
        """Read KIND[.GROUP][/[NAMESPACE/]NAME]. Raises InputError for any other text."""
        match = _ENTRY.fullmatch(text)
        if match is None:
            raise InputError(
                f"accept {text!r}; expected KIND, KIND/NAME or KIND/NAMESPACE/NAME, as in ScaledObject/web"
            )
        return cls(match["kind"].lower(), match["namespace"], match["name"])

    def matches(self, entry: Manifest) -> bool:
        """Return whether the pattern names an applied object."""
        is_of_kind = self.kind in (entry.kind.lower(), f"{entry.kind}.{entry.group}".lower())
        return is_of_kind and self.namespace in (None, entry.namespace) and self.name in (None, entry.name)


@dataclass(frozen=True)
class Acceptance:
    """What the user has accepted of a change.

    titles    : the accepted objects
    notices   : the notice that lists the accepted objects, and one for each entry of `accept` that matches nothing
    caused    : the notices about objects that appear only because of the accepted objects
    workloads : the names of the simulated workloads and of the pods that the accepted objects define
    """

    titles: tuple[str, ...] = ()
    notices: tuple[Notice, ...] = ()
    caused: Report = field(default_factory=Report)
    workloads: frozenset[str] = frozenset()


def select_accepted(texts: Sequence[str], manifests: Manifests) -> tuple[Manifests, Acceptance]:
    """Return the manifests that no entry of `accept` names, and the acceptance that lists the others."""
    entries = manifests.entries
    patterns = {text: Pattern.parse(text) for text in texts}
    accepted = [entry for entry in entries if any(pattern.matches(entry) for pattern in patterns.values())]
    titles = tuple(dict.fromkeys(entry.title for entry in accepted))
    notices = []
    if titles:
        message = f"Accepted {counted(len(titles), 'object')} as reviewed, with any effect that is not evaluated: "
        notices.append(Notice("accepted", f"{message}{joined(titles)}.", len(titles)))
    for text, pattern in patterns.items():
        if not any(map(pattern.matches, entries)):
            notices.append(
                Notice("accepts-nothing", f"--accept {text} matches no applied object.{_hint(text, entries)}")
            )
    others = replace(manifests, entries=tuple(entry for entry in entries if entry not in accepted))
    return others, Acceptance(titles, tuple(notices))


def candidates_to_accept(manifests: Manifests, unevaluated: Sequence[Notice]) -> list[tuple[str, ...]]:
    """Return values of `accept` that may pass a change: the objects that the notices name, and then all changed ones.

    The wording of the notices only orders the attempts. The caller tests each value.
    """
    changed = [entry for entry in manifests.entries if not entry.is_left_out]
    named = [entry for entry in changed if any(_is_named(entry, notice) for notice in unevaluated)]
    values: list[tuple[str, ...]] = []
    for group in (named, changed):
        patterns = dict.fromkeys(_as_pattern(entry) for entry in group)
        value = tuple(pattern for pattern in patterns if _ENTRY.fullmatch(pattern))
        if value and value not in values:
            values.append(value)
    return values


def _is_named(entry: Manifest, notice: Notice) -> bool:
    if notice.code in ("unknown-kind", "admission-kind"):  # These list only kinds.
        forms = [entry.kind]
    elif notice.code == "component-settings":
        forms = [entry.name] if entry.kind == "ConfigMap" else []
    else:
        forms = [f"{entry.kind} {entry.name}", f"{entry.kind} {entry.namespace}/{entry.name}"]
    return any(re.search(rf"(?<![\w/-]){re.escape(form)}(?![\w/-])", notice.message) for form in forms)


def _as_pattern(entry: Manifest) -> str:
    return f"{entry.kind}/{entry.name}" if entry.name else entry.kind


def differing_workloads(dump: Dump, without: Dump) -> Iterator[ApiObject]:
    """Yield the controllers and pods of a changed dump that are absent or different without the accepted objects."""
    for kind in (*CONTROLLER_KINDS, "Pod"):
        for obj in dump.of(kind):
            other = without.get(kind, obj.full_name)
            if other is None or (other is not obj and other.content != obj.content):
                yield obj


def remaining_notices(everything: Report, caused: Report) -> list[Notice]:
    """Return the refusals, and the other notices without the occurrences that accepted objects have caused."""
    remaining = {notice.code: notice for notice in everything.since(caused).notices()}
    remaining |= {notice.code: notice for notice in everything.notices() if is_refusal(notice)}
    return [remaining[notice.code] for notice in everything.notices() if notice.code in remaining]


def _hint(text: str, entries: Sequence[Manifest]) -> str:
    known = [f"{entry.kind}/{entry.name}" if "/" in text else entry.kind for entry in entries]
    nearest = get_close_matches(text, known, n=1)
    return f" Did you mean {nearest[0]}?" if nearest else ""
