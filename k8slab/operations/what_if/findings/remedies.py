"""Search for further changes that resolve findings. Each remedy has been simulated together with the change.

A rule proposes at most one remedy per finding. One simulation tests all that a rule proposes, and none of other rules.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from functools import cache, cached_property, partial
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.admission import limits_of
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import node_of
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.domain.cluster.resources import unit_of
from k8slab.experiments.progress import ProgressBar
from k8slab.operations.what_if.applying.scalers import replicas_of
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.checks.components import scales
from k8slab.operations.what_if.findings.kinds import OTHER_ARCHITECTURE, OTHER_OS, OUTAGE
from k8slab.operations.what_if.findings.table import Finding
from k8slab.operations.what_if.new_nodes import add_nodes, models_by_zone
from k8slab.operations.what_if.outcomes import BLOCKED, PENDING, TERMINATING
from k8slab.operations.what_if.reasons import Cause, Reason
from k8slab.policies.plugins.base import RejectionKind
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.simulation.node_autoscaling.instance_types import PLATFORM_LABELS, TYPE_LABEL
from k8slab.simulation.node_autoscaling.node_labels import ARCH, OS
from k8slab.units import counted, joined, parse_quantity

_PLATFORM_KEYS: Final = {OTHER_OS: OS, OTHER_ARCHITECTURE: ARCH}
_BY_SPREAD: Final = (RejectionKind.SKEW, RejectionKind.MISSING_TOPOLOGY_KEY)
_BY_TAINTS: Final = (RejectionKind.TAINT, RejectionKind.CORDON)
_SPREAD: Final = "topologySpreadConstraints"
_MEBIBYTE: Final = 2**20
# Limits the time of the search to that of one question about a cluster of this many pods.
_PODS_IN_ALL_TRIALS: Final = 250_000


class Remedy(NamedTuple):
    """A further change. Findings whose remedies have the same `text` and `target` share one edit.

    text          : the description for the user
    target        : the workload that the edit changes, or "" if it serves several
    edit          : makes the change in a copy of the dump
    force_deletes : whether the pods that stay Terminating are deleted by force
    """

    text: str
    target: str = ""
    edit: Callable[[Dump], None] = lambda dump: None
    force_deletes: bool = False


# The workload and the kind of a finding.
Key = tuple[str, str]
# Simulates the change with these remedies, and returns the findings.
Trial = Callable[[Collection[Remedy]], list[Finding]]


class RemedySearch:
    """The remedies for the findings of one change. `dump` and `workloads` include its edits."""

    def __init__(
        self,
        findings: Sequence[Finding],
        reasons: Mapping[Key, Reason],
        change: Change,
        dump: Dump,
        workloads: Sequence[AdoptedWorkload],
    ) -> None:
        self._findings = findings
        self._reasons = reasons
        self._change = change
        self._dump = dump
        self._workloads = {item.part.name: item for item in workloads}
        self._pending = {item.workload: item for item in findings if item.finding == PENDING}
        self._models_by_zone = cache(partial(models_by_zone, dump))
        # By the `like` of `add_nodes`: how many such nodes the pending pods would fill.
        self._node_counts = self._estimate_nodes()
        # The simulations that `_test` may still run.
        self._trials_left = max(1, _PODS_IN_ALL_TRIALS // (len(dump.of("Pod")) + 1))
        # Each rule proposes a remedy for a finding, or None. The least invasive come first.
        self.rules: tuple[Callable[[Finding], Remedy | None], ...] = (
            self._higher_pool_limits,
            partial(self._spread_setting, "nodeTaintsPolicy", "Honor"),
            partial(self._more_nodes, 0.25),  # Most of a pending gang may fit on the present nodes.
            partial(self._more_nodes, 1),
            self._platform_selector,
            self._higher_quota,
            self._evict_unhealthy_pods,
            self._one_more_replica,
            self._prevent_outage,
            self._out_of_service,
            partial(self._more_nodes, 2),
            partial(self._more_nodes, 4),
            self._looser_budget,
            partial(self._spread_setting, "whenUnsatisfiable", "ScheduleAnyway"),
        )

    def run(self, trial: Trial, bar: ProgressBar) -> list[Finding]:
        """Return the findings, each with the first remedy that resolves it and causes no other failure."""
        found = {item.key: item for item in self._findings}
        tried: set[tuple[Key, str]] = set()
        for rule in self.rules:
            proposed = {key: remedy for key, item in found.items() if not item.remedy and (remedy := rule(item))}
            proposed = {key: remedy for key, remedy in proposed.items() if (key, remedy.text) not in tried}
            tried.update((key, remedy.text) for key, remedy in proposed.items())
            for key, text in self._test(proposed, trial).items():
                found[key] = found[key]._replace(remedy=text)
            bar.advance()
        return list(found.values())

    def _test(self, proposed: dict[Key, Remedy], trial: Trial) -> dict[Key, str]:
        """Simulate the proposed remedies together, and return the text of each one that resolves its finding.

        No remedy is returned once the search has used up its simulations.
        """
        # The platform selectors for other workloads that the proposed remedies turn out to need.
        further: dict[Key, Remedy] = {}
        proposes_selectors = any(kind in _PLATFORM_KEYS for _, kind in proposed)
        while proposed and self._trials_left:
            self._trials_left -= 1
            distinct = {(remedy.text, remedy.target): remedy for remedy in proposed.values()}
            findings = trial([*distinct.values(), *further.values()])

            # A selector frees room on the other platform. Workloads that take this room need a selector too.
            lacking = self._lacking_selectors(findings, further)
            if proposes_selectors and lacking:
                further |= lacking
                continue

            # A remedy that harms its own workload can hide the findings of other workloads, for example by blocking a
            # drain. So drop it, and test the rest again.
            harmed = self._harmed_workloads(findings)
            harmless = {(name, kind): remedy for (name, kind), remedy in proposed.items() if name not in harmed}
            if len(harmless) < len(proposed):
                proposed = harmless
                continue

            # Harm to other workloads rules out all remedies, since no single one can be blamed. But if they let a
            # blocked series of drains go on, the harm on the later nodes is not their fault.
            if harmed and not self._is_series_blocked():
                return {}
            return self._texts_of_resolved(proposed, further, findings)
        return {}

    def _new_findings(self, findings: list[Finding]) -> list[Finding]:
        """Return the findings of a trial that the change does not have without remedies."""
        original = {item.key for item in self._findings}
        return [item for item in findings if item.key not in original]

    def _lacking_selectors(self, findings: list[Finding], added: Collection[Key]) -> dict[Key, Remedy]:
        """Return a selector for each workload that a trial newly moves to another platform, unless it has got one."""
        untreated = [item for item in self._new_findings(findings) if item.key not in added]
        return {item.key: remedy for item in untreated if (remedy := self._platform_selector(item))}

    def _harmed_workloads(self, findings: list[Finding]) -> set[str]:
        """Return the workloads that have a new finding in a trial. An outage does not count."""
        return {item.workload for item in self._new_findings(findings) if item.finding != OUTAGE}

    def _is_series_blocked(self) -> bool:
        """Return whether the change drains nodes one by one, and stops at a blocked drain."""
        return self._change.one_by_one and any(item.finding == BLOCKED for item in self._findings)

    def _texts_of_resolved(
        self, proposed: dict[Key, Remedy], further: dict[Key, Remedy], findings: list[Finding]
    ) -> dict[Key, str]:
        """Return the text of each remedy whose finding is absent from a trial. It mentions a new outage."""
        remaining = {item.key for item in findings}
        with_new_outage = {item.workload for item in self._new_findings(findings) if item.finding == OUTAGE}
        texts = {}
        for key, remedy in proposed.items():
            if key in remaining:
                continue
            workload, _ = key
            texts[key] = remedy.text + _describe_further(further.values())
            if workload in with_new_outage:
                texts[key] += ", at the price of an outage"
        return texts

    # -- Pending pods ----------------------------------------------------------------------

    def _spread_setting(self, field: str, value: str, finding: Finding) -> Remedy | None:
        """Propose to set a field in all spread constraints of a workload whose pods they keep Pending."""
        pending = self._pending.get(finding.workload)
        controller = self._controller(finding, "Deployment", "StatefulSet")
        if pending is None or controller is None:
            return None
        rejections = self._reasons[pending.key].rejections
        if rejections.isdisjoint(_BY_SPREAD) or (field == "nodeTaintsPolicy" and rejections.isdisjoint(_BY_TAINTS)):
            return None
        constraints = [{**item.content, field: value} for item in template_pod(controller).spec.items(_SPREAD)]
        patch = partial(_patch, controller, {"template": {"spec": {_SPREAD: constraints}}})
        return Remedy(f"{field}: {value} in its {_SPREAD}", finding.workload, patch)

    def _higher_pool_limits(self, finding: Finding) -> Remedy | None:
        names = self._reasons[finding.key].node_pools
        pool = self._dump.get("NodePool", names[0]) if names else None
        if pool is None:
            return None
        limits = {name: _quantity_text(2 * value) for name, value in pool.spec.quantities("limits").items()}
        text = f"{joined(f'{name}: {value}' for name, value in limits.items())} in the limits of NodePool {pool.name}"
        return Remedy(text, edit=partial(_patch, pool, {"limits": limits}))

    def _more_nodes(self, factor: float, finding: Finding) -> Remedy | None:
        """Propose `factor` times as many new nodes as the pending pods are estimated to fill."""
        if finding.workload not in self._pending or self._controller(finding, "DaemonSet"):
            return None
        like = self._like(self._pending[finding.workload])
        if not self._node_counts[like]:
            return None
        zones = self._models_by_zone(like)
        usable = len(zones.keys() - set(self._change.lose_zone))
        if not usable:
            return None
        # New nodes go to each zone in turn, also to a lost one, so add enough for the usable zones to get their number.
        needed = math.ceil(factor * math.ceil(self._node_counts[like]))
        count = math.ceil(needed * len(zones) / usable)
        text = counted(count, "more node") + (f" like {like}" if like else "")
        return Remedy(text, edit=partial(add_nodes, number=count, like=like))

    def _estimate_nodes(self) -> dict[str | None, float]:
        """Return how many nodes of each kind the pending pods fill. Pods that are too large for one do not count."""
        counts: defaultdict[str | None, float] = defaultdict(float)
        for finding in self._pending.values():
            like = self._like(finding)
            model = next(iter(self._models_by_zone(like).values()))
            allocatable = model.status.quantities("allocatable")
            wanted = self._usage(finding)
            fitting = [allocatable[name] // value for name, value in wanted.items() if value and name in allocatable]
            if per_node := min(fitting, default=1):
                counts[like] += finding.pods / per_node
        return counts

    def _like(self, finding: Finding) -> str | None:
        """Return the kind of node that a workload uses, in one of the forms that `add_nodes` takes as `like`.

        The first of these that exists is returned:

        1. KEY=VALUE, for a label of its nodeSelector that some but not all nodes have.
        2. The instance type of its first node.
        3. The name of one of its nodes outside the lost zones.
        4. The `like` of the change. None stands for the most common kind of node.
        """
        workload = self._workloads.get(finding.workload)
        names = finding.nodes.split(", ")
        if workload is not None:
            for key, value in (template_pod(workload.controller).spec.pairs("nodeSelector") or {}).items():
                if 0 < self._label_counts[key, value] < self._dump.count("Node"):
                    return f"{key}={value}"
            names += [node_of(pod) for pod in workload.pods]
        nodes = [node for name in names if name and (node := self._dump.get("Node", name))]
        if nodes and TYPE_LABEL in nodes[0].labels:
            return nodes[0].labels[TYPE_LABEL]
        surviving = (node.name for node in nodes if node.labels.get(ZONE) not in self._change.lose_zone)
        return next(surviving, self._change.like)

    @cached_property
    def _label_counts(self) -> Counter[tuple[str, str]]:
        """The number of nodes with each label."""
        return Counter(label for node in self._dump.of("Node") for label in node.labels.items())

    # -- Quotas and budgets ----------------------------------------------------------------

    def _higher_quota(self, finding: Finding) -> Remedy | None:
        rejecting = self._reasons[finding.key].quota
        if rejecting is None:
            return None
        quota = self._dump.get("ResourceQuota", f"{finding.workload.partition('/')[0]}/{rejecting.name}")
        if quota is None:
            return None
        limits = quota.spec.quantities("hard")
        # By exceeded resource, the new limit: the old one plus what all rejected pods need.
        exceeded: dict[str, Fraction] = {}
        for other in self._findings:  # The workloads of a namespace share its quota.
            shared = self._reasons[other.key].quota
            if shared and shared.name == rejecting.name and other.workload.startswith(f"{quota.namespace}/"):
                usage = self._usage(other)
                for name in shared.resources:
                    exceeded[name] = exceeded.get(name, limits.get(name, Fraction())) + other.pods * usage.get(name, 0)
        hard = {name: _quantity_text(value) for name, value in exceeded.items()}
        text = f"{joined(f'{name}: {value}' for name, value in hard.items())} in ResourceQuota {quota.full_name}"
        return Remedy(text, edit=partial(_patch, quota, {"hard": hard}))

    def _budget(self, finding: Finding) -> ApiObject | None:
        name = self._reasons[finding.key].budget
        return self._dump.get("PodDisruptionBudget", name) if name else None

    def _evict_unhealthy_pods(self, finding: Finding) -> Remedy | None:
        if (budget := self._budget(finding)) is None or finding.workload in self._pending:
            return None
        text = f"unhealthyPodEvictionPolicy: AlwaysAllow in PodDisruptionBudget {budget.full_name}"
        return Remedy(text, edit=partial(_patch, budget, {"unhealthyPodEvictionPolicy": "AlwaysAllow"}))

    def _one_more_replica(self, finding: Finding) -> Remedy | None:
        budget = self._budget(finding)
        controller = self._controller(finding, "Deployment", "StatefulSet")
        if budget is None or controller is None or not isinstance(budget.spec.get("minAvailable"), int):
            return None
        replicas = budget.spec.get("minAvailable") + 1
        if replicas <= replicas_of(controller):
            return None
        text = self._scale_text(controller, replicas)
        return Remedy(text, finding.workload, partial(_patch, controller, {"replicas": replicas}))

    def _looser_budget(self, finding: Finding) -> Remedy | None:
        if (budget := self._budget(finding)) is None:
            return None
        spec = {key: value for key, value in budget.spec.content.items() if key != "minAvailable"}
        loosened = replace(budget, content={**budget.content, "spec": {**spec, "maxUnavailable": 1}})
        text = f"maxUnavailable: 1 as the limit of PodDisruptionBudget {budget.full_name}"
        return Remedy(text, edit=lambda dump: dump.put(loosened))

    # -- Outages and unreachable nodes -----------------------------------------------------

    def _prevent_outage(self, finding: Finding) -> Remedy | None:
        """Propose a rolling update against a rollout, a spread constraint against a loss, and otherwise a budget."""
        controller = self._controller(finding, "Deployment", "StatefulSet") if finding.finding == OUTAGE else None
        if controller is None:
            return None
        if controller.kind == "Deployment" and Cause.WORKLOAD_CHANGED in self._reasons[finding.key].causes:
            strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
            text = "the strategy RollingUpdate with maxSurge: 1 and maxUnavailable: 0"
            return Remedy(text, finding.workload, partial(_patch, controller, {"strategy": strategy}))
        selector = controller.spec.get("selector") or {"matchLabels": dict(template_pod(controller).labels)}
        spec: dict[str, Any] = {"replicas": max(2, replicas_of(controller))}
        more = f"{self._scale_text(controller, 2)} and " if replicas_of(controller) < 2 else ""
        if self._change.lose_zone or self._change.lose_node:
            key = ZONE if self._change.lose_zone else HOSTNAME
            existing = template_pod(controller).spec.items(_SPREAD)
            constraints = [item.content for item in existing if item.text("topologyKey") != key]
            constraint = {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule"}
            constraints.append({**constraint, "labelSelector": selector, "nodeTaintsPolicy": "Honor"})
            spec["template"] = {"spec": {_SPREAD: constraints}}
            text = f"{more}a hard topology spread constraint on {key}, with nodeTaintsPolicy: Honor"
            return Remedy(text, finding.workload, partial(_patch, controller, spec))
        metadata = {"name": f"{controller.name}-remedy", "namespace": controller.namespace}
        limit = {"selector": selector, "maxUnavailable": 1}

        def edit(dump: Dump) -> None:
            dump.add_source([{"kind": "PodDisruptionBudget", "metadata": metadata, "spec": limit}])
            if more:
                _patch(controller, spec, dump)

        return Remedy(f"{more}a PodDisruptionBudget with maxUnavailable: 1", finding.workload, edit)

    def _out_of_service(self, finding: Finding) -> Remedy | None:
        if finding.finding != TERMINATING:
            return None
        return Remedy("the taint node.kubernetes.io/out-of-service:NoExecute on the lost nodes", force_deletes=True)

    def _usage(self, finding: Finding) -> dict[str, Fraction]:
        """Return what one pod takes of a node or a quota, under the names that a quota uses."""
        usage = {"pods": Fraction(1), "count/pods": Fraction(1)}
        if (workload := self._workloads.get(finding.workload)) is not None:
            for name, value in workload.part.requests.items():
                usage[name] = usage[f"requests.{name}"] = parse_quantity(value)
            for name, limit in limits_of(template_pod(workload.controller)):
                usage[f"limits.{name}"] = Fraction(limit, 1000 if unit_of(name) == "milli" else 1)
        return usage

    def _scale_text(self, controller: ApiObject, replicas: int) -> str:
        scalers = (*self._dump.of("HorizontalPodAutoscaler"), *self._dump.scaled_objects)
        if any(scales(scaler, controller) for scaler in scalers):
            return f"a minimum of {replicas} replicas in its autoscaler"
        return f"replicas: {replicas}"

    def _platform_selector(self, finding: Finding) -> Remedy | None:
        key = _PLATFORM_KEYS.get(finding.finding)
        controller = self._controller(finding, "Deployment", "StatefulSet", "DaemonSet")
        if key is None or controller is None:
            return None
        nodes = (self._dump.get("Node", pod.spec.text("nodeName")) for pod in self._workloads[finding.workload].pods)
        values = {node.labels.get(key, PLATFORM_LABELS[key]) for node in nodes if node} or {PLATFORM_LABELS[key]}
        if len(values) > 1:
            return None
        value = values.pop()
        patch = partial(_patch, controller, {"template": {"spec": {"nodeSelector": {key: value}}}})
        return Remedy(f"{key}: {value} in its nodeSelector", finding.workload, patch)

    def _controller(self, finding: Finding, *kinds: str) -> ApiObject | None:
        workload = self._workloads.get(finding.workload)
        return workload.controller if workload is not None and workload.controller.kind in kinds else None


def _describe_further(remedies: Iterable[Remedy]) -> str:
    """Return the selectors that a remedy needs besides its own, as the end of a sentence."""
    workloads: defaultdict[str, list[str]] = defaultdict(list)
    for remedy in remedies:
        workloads[remedy.text].append(remedy.target)
    return "".join(f"; for {joined(sorted(names))} also {text}" for text, names in workloads.items())


def _patch(obj: ApiObject, spec: Mapping[str, Any], dump: Dump) -> None:
    """Patch the present version of an object, which another remedy may have edited."""
    dump.patch(dump.get(obj.kind, obj.full_name) or obj, spec)


def _quantity_text(value: Fraction) -> str:
    if value.denominator != 1:
        return f"{math.ceil(1000 * value)}m"
    return f"{value // _MEBIBYTE}Mi" if value and value % _MEBIBYTE == 0 else str(value)
