"""Differences between kube-scheduler releases. Without a version, policies follow 1.34.1."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final, NamedTuple

from k8slab.errors import InputError
from k8slab.policies.plugins import BalancedAllocation, BalanceImprovement, Score
from k8slab.policies.plugins.base import Rejection
from k8slab.policies.results import Evaluation

_FORMAT: Final = re.compile(r"v?1\.(\d{1,3})(?:\.(\d{1,3})(?:[-+][\w.+-]+)?)?", re.ASCII)
_MINORS: Final = range(34, 38)
_NEWEST_PATCH: Final = 999
_NEW_EVENT_TEXT: Final = (34, 2)  # kubernetes/kubernetes#134740 and #135023
_CLAIMS_PLUGIN: Final = "DynamicResources"
_NAMED_TAINT: Final = "node(s) had untolerated taint {"


class KubernetesVersion(NamedTuple):
    """A release 1.minor.patch of Kubernetes."""

    minor: int
    patch: int

    @classmethod
    def parse(cls, text: object) -> KubernetesVersion:
        """Read a version as `kubectl version` prints it. A version without a patch means its newest patch.

        >>> KubernetesVersion.parse("v1.34.3-eks-ac2d5a0")
        KubernetesVersion(minor=34, patch=3)
        """
        match = _FORMAT.fullmatch(text.strip()) if isinstance(text, str) else None
        if match is None:
            raise InputError(f'Kubernetes version {text!r} is invalid; expected text such as "1.34.3" or "1.36"')
        if int(match[1]) not in _MINORS:
            raise InputError(f"Kubernetes {text} is not supported; expected 1.{_MINORS[0]} to 1.{_MINORS[-1]}")
        return cls(int(match[1]), int(match[2] or _NEWEST_PATCH))

    def __str__(self) -> str:
        return f"1.{self.minor}" if self.patch == _NEWEST_PATCH else f"1.{self.minor}.{self.patch}"

    def score_plugin(self, score: Score) -> Score:
        """Return this release's form of a score plugin."""
        if type(score) not in (BalancedAllocation, BalanceImprovement):
            return score
        assert isinstance(score, BalancedAllocation)
        kind = BalanceImprovement if self.minor >= 36 else BalancedAllocation  # kubernetes/kubernetes#135573
        return kind(score.resources)

    def rejection(self, rejection: Rejection) -> Rejection:
        """Return a rejection with this release's wording."""
        if self >= _NEW_EVENT_TEXT and rejection.reason.startswith(_NAMED_TAINT):
            return replace(rejection, reason="node(s) had untolerated taint(s)")
        return rejection

    def preemption_message(self, message: str, evaluation: Evaluation) -> str:
        """Return the message of a failed preemption, after that of the DynamicResources plugin, which runs first."""
        if not message or self < _NEW_EVENT_TEXT:
            return message
        prefilter = evaluation.prefilter
        if prefilter is not None and prefilter.reason:
            # After another plugin's rejection, DynamicResources has no state to read, and it reports that error.
            return f"no new claims to deallocate, {message}" if prefilter.plugin == _CLAIMS_PLUGIN else "not found"
        has_claims = any(evaluation.filters[index] == _CLAIMS_PLUGIN for index in evaluation.active)
        return f"{'still not schedulable' if has_claims else 'no new claims to deallocate'}, {message}"


def split_version(name: str) -> tuple[str, str | None]:
    """Split "kube-default@1.36" into the policy's name and the Kubernetes version, which may be absent."""
    match = re.fullmatch(r"(.+)@(v?\d[\w.+-]*)", name)
    if match is None or name.lower().endswith((".yaml", ".yml", ".json", ".gz")):
        return name, None
    return match[1], match[2]
