"""Find the workload of a pod from its name, which is all that measurements say about a pod that no longer exists.

A StatefulSet names its pods NAME-ORDINAL. Other controllers cut a prefix to 58 characters and add five random ones.
That prefix is NAME-HASH- for a Deployment, NAME-MINUTE- for a CronJob, NAME-INDEX- for an indexed Job, and else NAME-.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

_PREFIX_LENGTH: Final = 58
_SUFFIX_LENGTH: Final = 5
# Generated parts have no vowels. So web-x7k2p is a pod of web but web-debug is not, and likewise web-5c8d7-x7k2p is a
# pod of web but web-agent-x7k2p is not.
_SUFFIX: Final = r"[b-df-hj-np-tv-xz0-9]{5}"
# The time for which a CronJob has scheduled a Job: minutes since 1970, or seconds before Kubernetes 1.21.
_SCHEDULED: Final = r"(?:[23]\d{7}|1\d{9})"
# The hash of a Deployment's template. Real hashes have only these characters.
_REAL_HASH: Final = r"[4-9bcdf]{4,10}"
# Old clusters and edited dumps also have hashes without vowels, or in hexadecimal. The lookahead requires a digit.
_OTHER_HASH: Final = r"(?=[a-z]*\d)(?:[b-df-hj-np-tv-xz0-9]{5,10}|[0-9a-f]{5,10})"
_NOT_A_CRON_JOB_TIME: Final = r"(?![23]\d{7}-)"
_HASH: Final = rf"{_NOT_A_CRON_JOB_TIME}(?:{_REAL_HASH}|{_OTHER_HASH})"
_CRON_JOB_RUN: Final = re.compile(rf"(.+)-{_SCHEDULED}")
# What follows "NAME-" in the name of a pod.
_ENDINGS: Final = {
    "Deployment": re.compile(rf"{_HASH}-[a-z0-9]{{5}}"),
    "StatefulSet": re.compile(r"0|[1-9]\d*"),
    "Job": re.compile(rf"(?:\d{{1,5}}-)?{_SUFFIX}"),
    "CronJob": re.compile(rf"{_SCHEDULED}-(?:\d{{1,5}}-)?[a-z0-9]{{5}}"),
}
# The ending for any other kind, such as a DaemonSet.
_OTHER_ENDING: Final = re.compile(_SUFFIX)
# What may be left of the hash or the time in a prefix that was cut.
_CUT_ENDINGS: Final = {"Deployment": re.compile(r"[0-9bcdf]{0,10}"), "CronJob": re.compile(r"\d{0,10}")}
_CUT_INDEXED: Final = re.compile(r"(.+)-\d{1,5}-")


class PodOwner(NamedTuple):
    """A workload that pods may belong to.

    key       : the workload's name in results
    kind      : the kind of its object
    namespace : the namespace of its object
    name      : the name of its object
    """

    key: str
    kind: str
    namespace: str
    name: str


def match_pods(names: Iterable[str], owners: Iterable[PodOwner], known: Mapping[str, str | None]) -> dict[str, str]:
    """Return the key of the workload of each pod. A pod that matches no workload, or several, is left out.

    names : NAMESPACE/NAME, or NAME for a pod of any namespace
    known : the key for each existing pod by NAMESPACE/NAME, or None if it belongs to none of the owners

    >>> owners = [PodOwner(name, "Deployment", "shop", name) for name in ("web", "web-api")]
    >>> match_pods(["shop/web-api-5c8d7-x7k2p", "shop/web-migrate-x7k2p"], owners, {})
    {'shop/web-api-5c8d7-x7k2p': 'web-api'}
    """
    index = _Index(owners, known)
    matched = {}
    for full_name in names:
        namespace, _, name = full_name.rpartition("/")
        if (key := _only_workload(index, namespace, name)) is not None:
            matched[full_name] = key
    return matched


def _only_workload(index: _Index, namespace: str, name: str) -> str | None:
    """Return the key of a pod's workload, or None. The best evidence with any match decides, even if it has several."""
    for candidates in index.candidates(name):
        keys = {match.key for match in candidates if namespace in ("", match.namespace)}
        if keys:
            return keys.pop() if len(keys) == 1 else None
    return None


class _Match(NamedTuple):
    """A workload that a pod may belong to. The key None means that the pod is known to have no workload."""

    namespace: str
    key: str | None


class _Index:
    """Looks up the workloads that a pod name can belong to. The arguments are those of `match_pods`."""

    def __init__(self, owners: Iterable[PodOwner], known: Mapping[str, str | None]) -> None:
        # The workloads by name, the existing pods by name, and the existing pods by their name without its random
        # suffix.
        self._by_name: defaultdict[str, list[PodOwner]] = defaultdict(list)
        self._pods: defaultdict[str, set[_Match]] = defaultdict(set)
        self._prefixes: defaultdict[str, set[_Match]] = defaultdict(set)
        for owner in _with_cron_jobs(list(owners)):
            self._by_name[owner.name].append(owner)
        # The workloads whose prefix may have been cut. A hash with its two dashes has at most 12 characters, so shorter
        # names leave the prefix whole.
        self._long = [
            item for name, items in self._by_name.items() if len(name) + 12 > _PREFIX_LENGTH for item in items
        ]
        for full_name, key in known.items():
            namespace, _, name = full_name.rpartition("/")
            self._pods[name].add(_Match(namespace, key))
            if key is not None and _OTHER_ENDING.fullmatch(name.rpartition("-")[2]):
                self._prefixes[name[:-_SUFFIX_LENGTH]].add(_Match(namespace, key))

    def candidates(self, name: str) -> Iterator[Iterable[_Match]]:
        """Yield the workloads that a pod may belong to, from the best evidence to the weakest."""
        # 1. The pod still exists, so its workload is known.
        yield self._pods.get(name, ())

        # 2. The prefix has the maximum length, so it may be the cut name of a workload.
        prefix = name[:-_SUFFIX_LENGTH]
        is_generated = bool(_OTHER_ENDING.fullmatch(name[-_SUFFIX_LENGTH:]))
        if is_generated and len(prefix) == _PREFIX_LENGTH:
            yield [_Match(owner.namespace, owner.key) for owner in self._long if _is_cut_prefix(prefix, owner)]

        # 3. The name is NAME-ENDING, with an ending that suits the kind of the workload NAME. The last dash is tried
        # first, so that web-api takes its pods before web is asked.
        dashes = [at for at, character in enumerate(name) if character == "-"]
        for dash in reversed(dashes):
            owners = self._by_name.get(name[:dash], ())
            ending = name[dash + 1 :]
            fitting = (owner for owner in owners if _ENDINGS.get(owner.kind, _OTHER_ENDING).fullmatch(ending))
            yield [_Match(owner.namespace, owner.key) for owner in fitting]

        # 4. An existing pod has the same prefix. This finds the pods of a ReplicaSet that is not named after its
        # Deployment.
        if is_generated:
            yield self._prefixes.get(prefix, ())


def _with_cron_jobs(owners: list[PodOwner]) -> list[PodOwner]:
    """Add each CronJob that has a Job among the owners. Its latest Job takes the pods of the Jobs that are gone."""
    cron_jobs = {}
    for owner in sorted(owners, key=lambda owner: owner.name):
        if owner.kind == "Job" and (run := _CRON_JOB_RUN.fullmatch(owner.name)):
            cron_jobs[owner.namespace, run[1]] = owner._replace(kind="CronJob", name=run[1])
    given = {(owner.namespace, owner.name) for owner in owners if owner.kind == "CronJob"}
    return [*owners, *(owner for key, owner in cron_jobs.items() if key not in given)]


def _is_cut_prefix(prefix: str, owner: PodOwner) -> bool:
    """Return whether a prefix that was cut to the maximum length can belong to a workload's pods."""
    if owner.kind == "StatefulSet":
        return False
    start = f"{owner.name}-"
    if start.startswith(prefix):  # The cut was within the name.
        return True
    # An indexed Job cuts its name and keeps the index, so the prefix is CUTNAME-INDEX-.
    indexed = _CUT_INDEXED.fullmatch(prefix) if owner.kind == "Job" else None
    if indexed and owner.name.startswith(indexed[1]):
        return True
    # The name is whole, and the cut was within the hash of a Deployment or the time of a CronJob.
    ending = _CUT_ENDINGS.get(owner.kind)
    return bool(ending and prefix.startswith(start) and ending.fullmatch(prefix.removeprefix(start)))
