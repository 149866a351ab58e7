"""Differences between kube-scheduler releases.

Without a version of their own or of a cluster, policies follow 1.34.1.
"""

import re
from dataclasses import replace
from typing import Final, NamedTuple

from k8slab.domain.cluster.api_objects import ApiObjects
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError
from k8slab.policies.claims.score import PreferredDevices
from k8slab.policies.plugins import BalancedAllocation, BalanceImprovement, ImageLocality, NodeDeclaredFeatures, Score
from k8slab.policies.plugins.base import Rejection, RejectionKind
from k8slab.policies.results import Evaluation
lazy from k8slab.policies.policy import Policy

_FORMAT: Final = re.compile(r"v?1\.(\d{1,3})(?:\.(\d{1,3})(?:[-+][\w.+-]+)?)?", re.ASCII)
_MINORS: Final = range(34, 38)
# The patch number that stands for the newest patch of a minor release.
_NEWEST_PATCH: Final = 999
# The (minor, patch) from which the messages about taints and preemption have a new wording.
_NEW_EVENT_TEXT: Final = (34, 2)  # kubernetes/kubernetes#134740 and #135023
_CLAIMS_PLUGIN: Final = "DynamicResources"
_FIRST_WITH_DEVICE_SCORE: Final = 35  # kubernetes/kubernetes#134711
_FIRST_WITH_FEATURES: Final = 36  # kubernetes/kubernetes#136042
# The two parts of a policy's summary that depend on the release. In stored policies, the second may begin with "It".
_SUMMARY_VERSION: Final = re.compile(r"kube-scheduler 1\.[\d.]+,")
_SUMMARY_REASON: Final = re.compile(r" (?:The policy|It) follows Kubernetes .*")


class LaterPlugins(NamedTuple):
    """The plugins that a profile gains in releases after 1.34.

    checks_features : whether it gains the filter NodeDeclaredFeatures
    device_weight : the weight of the score DynamicResources; 0 if it does not gain that score
    """

    checks_features: bool = False
    device_weight: int = 0


NO_LATER_PLUGINS: Final = LaterPlugins()
DEFAULT_LATER_PLUGINS: Final = LaterPlugins(checks_features=True, device_weight=2)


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
        if type(score) is ImageLocality:  # kubernetes/kubernetes#130231 and #138951
            return ImageLocality(sums_volumes=self.minor >= 36, counts_volumes=self.minor >= 37)
        if type(score) not in (BalancedAllocation, BalanceImprovement):
            return score
        assert isinstance(score, BalancedAllocation)
        kind = BalanceImprovement if self.minor >= 36 else BalancedAllocation  # kubernetes/kubernetes#135573
        return kind(score.resources)

    def rejection(self, rejection: Rejection) -> Rejection:
        """Return a rejection with this release's wording."""
        if self >= _NEW_EVENT_TEXT and rejection.kind is RejectionKind.TAINT:
            return replace(rejection, reason="node(s) had untolerated taint(s)")
        return rejection

    def preemption_message(self, message: str, evaluation: Evaluation) -> str:
        """Return the message of a failed preemption, after the message of DynamicResources, which runs first."""
        if not message or self < _NEW_EVENT_TEXT:
            return message
        prefilter = evaluation.prefilter
        if prefilter is not None and prefilter.reason:
            # After another plugin's rejection, DynamicResources has no state to read, and it reports that error.
            return f"no new claims to deallocate, {message}" if prefilter.plugin == _CLAIMS_PLUGIN else "not found"
        has_claims = any(evaluation.filters[index] == _CLAIMS_PLUGIN for index in evaluation.active)
        return f"{'still not schedulable' if has_claims else 'no new claims to deallocate'}, {message}"


_DEFAULT: Final = KubernetesVersion(34, 1)
_NEWEST: Final = KubernetesVersion(_MINORS[-1], _NEWEST_PATCH)


def at_release(profile: Policy, release: KubernetesVersion | None) -> Policy:
    """Return one profile with the plugins of a release, or of the default release. The profile keeps its name."""
    if release == profile.kubernetes_version:
        return profile
    version = release or _DEFAULT
    later = profile.later_plugins
    filters = list(profile.filters)

    # Rebuild the scores. Then add or remove the plugins that exist only in later releases.
    scores = [(version.score_plugin(score), weight) for score, weight in profile.scores]
    if later.checks_features:
        filters = [item for item in filters if not isinstance(item, NodeDeclaredFeatures)]
        if version.minor >= _FIRST_WITH_FEATURES:
            filters.append(NodeDeclaredFeatures())
    if later.device_weight and version.minor < _FIRST_WITH_DEVICE_SCORE:
        scores = [(score, weight) for score, weight in scores if not isinstance(score, PreferredDevices)]
    elif later.device_weight and not any(isinstance(score, PreferredDevices) for score, _ in scores):
        scores.append((PreferredDevices(), later.device_weight))
    summary = _SUMMARY_VERSION.sub(f"kube-scheduler {release or '1.34'},", _SUMMARY_REASON.sub("", profile.summary))
    return replace(profile, summary=summary, filters=tuple(filters), scores=tuple(scores), kubernetes_version=release)


def following_cluster(policy: Policy, objects: ApiObjects, *, warn: bool = True) -> Policy:
    """Return a policy at a cluster's version if the policy `follows_cluster`. Its summary then gives the reason."""
    if not policy.follows_cluster or not (objects.kubernetes_version or policy.kubernetes_version):
        return policy
    release, reason = _closest_release(objects)
    if warn and release != policy.kubernetes_version:
        emit_warnings(version_notices(policy, objects))
    changed = policy.map_profiles(lambda profile: at_release(profile, release))
    summary = _SUMMARY_REASON.sub("", changed.summary)
    return replace(changed, summary=f"{summary} The policy follows {reason}." if reason else summary)


def version_reason(policy: Policy, objects: ApiObjects) -> str:
    """Return the version that a policy takes from a cluster, and why; or "" if it takes none."""
    return _closest_release(objects)[1] if policy.follows_cluster else ""


def version_notices(policy: Policy, objects: ApiObjects) -> list[Notice]:
    """Return a notice if a policy would follow a cluster that is newer than every profile."""
    if not policy.follows_cluster or _closest_release(objects)[0] != _NEWEST:
        return []
    message = (
        f"The cluster runs Kubernetes {objects.kubernetes_version}, which is newer than the newest scheduler profile. "
        f"The policy follows {_NEWEST}, so the real scheduler may choose other nodes. Upgrade k8slab."
    )
    return [Notice("newer-kubernetes", message)]


def _closest_release(objects: ApiObjects) -> tuple[KubernetesVersion | None, str]:
    """Return the supported release that is closest to a cluster's, or None for the default one, and the reason."""
    match = _FORMAT.fullmatch(objects.kubernetes_version)
    if match is None:
        return None, ""
    release = KubernetesVersion(int(match[1]), int(match[2] or 0))
    if release.minor < _MINORS[0]:
        return None, f"Kubernetes {_DEFAULT}, the oldest profile, for {release}, {objects.version_source}"
    if release.minor > _MINORS[-1]:
        return _NEWEST, f"Kubernetes {_NEWEST}, the newest profile, for {release}, {objects.version_source}"
    return release, f"Kubernetes {release}, {objects.version_source}"


def split_version(name: str) -> tuple[str, str | None]:
    """Split "kube-default@1.36" into the policy's name and the Kubernetes version, which may be absent."""
    match = re.fullmatch(r"(.+)@(v?\d[\w.+-]*)", name)
    if match is None or name.lower().endswith((".yaml", ".yml", ".json", ".gz")):
        return name, None
    return match[1], match[2]
