"""Why a node autoscaler had not yet provided a node for pods that one of its groups could run.

A lease is the cloud's record of one launched node. A group is suitable if a new node of it could run the pods. A
backoff is a time in which the autoscaler does not use a group, after a failed launch. Masks of groups are bool[G], and
masks of launches are bool[L].
"""

from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.explain.causes import Cause, Finding
from k8slab.analysis.explain.fit import Fit, amount_text
from k8slab.analysis.explain.group_limits import GroupLimit, group_limits
from k8slab.analysis.explain.packing import can_pack
from k8slab.application.node_autoscaling.cluster_autoscaler import ClusterAutoscaler as ClusterAutoscalerLoop
from k8slab.application.node_autoscaling.decision_log import Backoff, DecisionLog
from k8slab.application.node_autoscaling.karpenter.controller import Karpenter as KarpenterLoop
from k8slab.application.node_autoscaling.karpenter.launching import UNAVAILABLE_NS
from k8slab.application.node_autoscaling.karpenter.pools import DRIFTED_LABEL
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.node_autoscaling.cloud import TIMED_OUT, Cloud
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.node_autoscaling.karpenter import Karpenter
from k8slab.units import counted, duration_ns, format_duration, joined, listed
lazy from k8slab.analysis.explain.diagnosis import Diagnosis
lazy from k8slab.analysis.runtime.record import RunRecord

# An autoscaler is assumed to have given up if it launches nothing within _ROUNDS scans or batches plus _COLLECTION_NS,
# the longest time for which cluster-autoscaler collects new pods.
_ROUNDS: Final = 3
_COLLECTION_NS: Final = 30 * SECOND_NS


class _Launches(NamedTuple):
    """The leases of a cloud, as columns of length L.

    group       : the number of the node group
    node        : the node's row, or -1 if it never joined
    launched_ns : when the node was launched
    booted_ns   : when the node joined or its launch timed out, or NEVER
    ended_ns    : when the lease ended, or NEVER
    timed_out   : whether the lease ended because the node did not join in time
    """

    group: Ints
    node: Ints
    launched_ns: Ints
    booted_ns: Ints
    ended_ns: Ints
    timed_out: Mask


def node_autoscaler(run: RunRecord) -> ClusterAutoscaler | Karpenter | None:
    """Return the settings of a run's cluster-autoscaler or Karpenter."""
    return next((item for item in run.simulation.autoscalers if isinstance(item, ClusterAutoscaler | Karpenter)), None)


def decision_log(run: RunRecord) -> DecisionLog:
    """Return the log of a run's cluster-autoscaler."""
    controllers = (getattr(item, "loop", item) for item in run.world.calendar.controllers)
    return next(item.decisions for item in controllers if isinstance(item, ClusterAutoscalerLoop))


class PastScaleUps:
    """The node groups of a run, at the time of its `PastState`."""

    def __init__(self, diagnosis: Diagnosis, cloud: Cloud) -> None:
        self._diagnosis = diagnosis
        self._state = diagnosis.state
        self._groups = cloud.groups
        self._fails_at_random = [group.instance_type.launch_failure > 0 for group in cloud.node_groups]
        self._scaler = node_autoscaler(diagnosis.run)
        self._limits = [] if self._scaler is None else group_limits(self._scaler, cloud, diagnosis.run.world)
        # Karpenter launches no nodes in a drifted group, whose nodes no longer match their node pool.
        self._can_launch = np.array([DRIFTED_LABEL not in group.template.labels for group in cloud.groups])
        karpenter = diagnosis.run.world.find_controller(KarpenterLoop)
        # The times in which Karpenter avoids a group after a spot interruption.
        self._avoided = [] if karpenter is None else karpenter.avoided
        self._templates = tuple(group.template for group in cloud.groups)
        leases = cloud.leases
        self._launches = _Launches(
            group=np.array([lease.group for lease in leases], dtype=np.int64),
            node=np.array([lease.node_row for lease in leases], dtype=np.int64),
            launched_ns=np.array([lease.launched_ns for lease in leases], dtype=np.int64),
            booted_ns=np.array([min(lease.joined_ns, lease.ended_ns) for lease in leases], dtype=np.int64),
            ended_ns=np.array([lease.ended_ns for lease in leases], dtype=np.int64),
            timed_out=np.array([lease.end == TIMED_OUT for lease in leases], dtype=np.bool_),
        )

    @cached_property
    def _backoffs(self) -> list[Backoff]:
        if isinstance(self._scaler, ClusterAutoscaler):
            return decision_log(self._diagnosis.run).backoffs
        # Karpenter keeps no log of backoffs. Each failed launch makes its group unavailable for a fixed time.
        actions = self._diagnosis.run.world.sink.columns("node_scaling")
        failed = actions["action"] == "scale-up-failed"
        numbers = {group.name: number for number, group in enumerate(self._groups)}
        return [
            Backoff(numbers[name], at_ns, at_ns + UNAVAILABLE_NS)
            for name, at_ns in zip(actions["group"][failed], actions["time_ns"][failed].tolist(), strict=True)
        ]

    @property
    def change_ns(self) -> list[int]:
        """The times at which a finding can change without a change of the state."""
        launches = self._launches
        times = [*launches.launched_ns.tolist(), *launches.ended_ns[launches.timed_out].tolist()]
        return times + [
            at_ns for pause in (*self._backoffs, *self._avoided) for at_ns in (pause.start_ns, pause.end_ns)
        ]

    def _booting(self) -> Mask:
        now_ns = self._state.now_ns
        return np.asarray((self._launches.launched_ns <= now_ns) & (now_ns < self._launches.booted_ns))

    def booting_nodes(self, nodes: Ints) -> Finding | None:
        """Of the given nodes that are booting, name the node that joins last."""
        launches = self._launches
        (booting,) = (self._booting() & np.isin(launches.node, nodes)).nonzero()
        if not len(booting):
            return None
        last = booting[launches.booted_ns[booting].argmax()]
        others = f" The job also needed {counted(len(booting) - 1, 'other booting node')}." if len(booting) > 1 else ""
        detail = (
            f"Node {self._state.node_name(launches.node.item(last))} was launched at "
            f"{format_duration(launches.launched_ns[last])}, and took "
            f"{format_duration(launches.booted_ns[last] - launches.launched_ns[last])} to join.{others}"
        )
        return Finding(Cause.BOOTING, detail, self._groups[launches.group[last]].name, "boot")

    def find(self, fit: Fit, end_ns: int) -> Finding | None:
        """Say why the pods have no new node, or return None if no group could run them. The wait ends at `end_ns`.

        The cases are, in order:

        1. The pods' priority is too low for a scale-up.
        2. A launch for the pods is in progress.
        3. A suitable group can grow, and the autoscaler has yet to act.
        4. All suitable groups are at a limit.
        5. The groups that are not at a limit are in a backoff, or are avoided.
        """
        if self._scaler is None:
            return None
        suitable = fit.on_templates(self._templates) & self._can_launch
        if not suitable.any():
            return None
        pod = fit.demand.pods.item(0)
        limits = self._reached_limits(suitable)
        at_limit = self._limit(limits) if len(limits) == suitable.sum() else None
        if cutoff := self._cutoff(pod, suitable):
            return cutoff.along_with(at_limit)

        below_limits = suitable.copy()
        below_limits[list(limits)] = False
        backoffs = self._current(self._backoffs, below_limits)
        avoided = self._current(self._avoided, below_limits)
        paused_groups = [backoff.group for backoff in (*backoffs, *avoided)]
        can_grow = below_limits.copy()
        can_grow[paused_groups] = False

        considered_ns = self._considered_ns(pod)
        booting = self._booting() & suitable[self._launches.group]
        is_for_pod = self._launches_for(pod, booting, can_grow, considered_ns)
        outlasts_wait = booting & self._join_after(end_ns)
        if launch := self._launch_in_progress(is_for_pod | outlasts_wait):
            return launch

        if can_grow.any():
            return self._delay(can_grow, considered_ns, end_ns)
        if not backoffs and not avoided:
            return at_limit
        pause = self._failure(backoffs[-1]) if backoffs else self._interruption(avoided[-1])
        return pause.along_with(self._limit(limits) if limits else None)

    def _launches_for(self, pod: int, booting: Mask, can_grow: Mask, considered_ns: int) -> Mask:
        """Return the booting launches that count as made for a pod."""
        if can_grow.any():
            # While a group can grow, the autoscaler launches all that pending pods need. So any launch since the pod
            # was first considered counts.
            return np.asarray(booting & (self._launches.launched_ns >= considered_ns))
        # No group can grow, so the booting nodes count only if they also hold the pods that came earlier.
        return booting if self._have_room_for(pod, booting) else np.zeros_like(booting)

    def too_large(self, fit: Fit) -> Finding | None:
        """Return a finding if some groups match the largest pod, and the nodes of each are too small for it."""
        groups = np.flatnonzero(fit.matching_templates(self._templates) & self._can_launch)
        if self._scaler is None or not len(groups):
            return None
        available = np.array([self._templates[group].available for group in groups.tolist()])
        # By matching group and resource, whether a new node has less than the largest pod requests.
        is_short = available < fit.largest_request
        if not is_short.any(axis=1).all():
            return None
        names = self._state.schema.names
        lacking = np.flatnonzero(is_short.all(axis=0)).tolist()
        if not lacking:
            return Finding(Cause.TOO_LARGE, "No new node that it could use would have had enough of each resource.")
        request = joined(amount_text(names[row], fit.largest_request.item(row)) for row in lacking)
        most = joined(amount_text(names[row], int(available[:, row].max())) for row in lacking)
        subject = "The pod" if len(fit.demand.pods) == 1 else "The job's largest pod"
        detail = f"{subject} requests {request}. A new node that it could use would have had at most {most} for pods."
        return Finding(Cause.TOO_LARGE, detail)

    def is_at_a_limit(self) -> bool:
        """Return whether a limit keeps any group from growing."""
        return bool(self._reached_limits(self._can_launch))

    def _current(self, backoffs: list[Backoff], groups: Mask) -> list[Backoff]:
        """Return the backoffs of some groups that are in effect at the time of the state."""
        now_ns = self._state.now_ns
        return [
            backoff for backoff in backoffs if groups[backoff.group] and backoff.start_ns <= now_ns < backoff.end_ns
        ]

    def _cutoff(self, pod: int, suitable: Mask) -> Finding | None:
        scaler = self._scaler
        priority = self._state.pod_priority.item(pod)
        if not isinstance(scaler, ClusterAutoscaler) or priority >= scaler.expendable_pods_priority_cutoff:
            return None
        setting = "expendable_pods_priority_cutoff"
        detail = f"The pod's priority is {priority:,}, and {setting} is {scaler.expendable_pods_priority_cutoff:,}."
        return Finding(Cause.PRIORITY_CUTOFF, detail, self._groups[suitable.argmax()].name, setting)

    def _reached_limits(self, suitable: Mask) -> dict[int, GroupLimit]:
        """Return by group the first limit that one more node would exceed."""
        launches = self._launches
        now_ns = self._state.now_ns
        exists = (launches.launched_ns <= now_ns) & (now_ns < launches.ended_ns)
        sizes = np.bincount(launches.group[exists], minlength=len(self._groups))
        reached: dict[int, GroupLimit] = {}
        for limit in self._limits:
            for group in np.flatnonzero(suitable & limit.blocks(sizes)).tolist():
                reached.setdefault(group, limit)
        return reached

    def _limit(self, limits: dict[int, GroupLimit]) -> Finding:
        group, first = next(iter(limits.items()))
        texts = listed(dict.fromkeys(limit.text for limit in limits.values()))
        detail = f"One more node would have exceeded {texts}."
        return Finding(Cause.SCALE_UP_LIMIT, detail, first.pool or self._groups[group].name, first.setting)

    def _considered_ns(self, pod: int) -> int:
        """Return the time from which the autoscaler launches nodes for a pending pod."""
        start_ns = self._diagnosis.backlogs.wait_start_ns(pod)
        if not isinstance(self._scaler, ClusterAutoscaler):
            return start_ns
        return max(start_ns, self._diagnosis.run.history.arrived_ns.item(pod) + duration_ns(self._scaler.new_pod_delay))

    def _have_room_for(self, pod: int, booting: Mask) -> bool:
        """Return whether some launches would hold a pod, and the pending pods before it that are small enough."""
        if not booting.any():
            return False
        state = self._state
        arrived_ns = self._diagnosis.run.history.arrived_ns
        capacity = np.array([self._templates[group].available for group in self._launches.group[booting].tolist()])
        pending = state.pending_rows()
        is_earlier = arrived_ns[pending] < arrived_ns[pod]
        # The rows decide among the pods that arrived at the same time. This includes the pod itself.
        wins_tie = (arrived_ns[pending] == arrived_ns[pod]) & (pending <= pod)
        requests = state.pod_request[pending[is_earlier | wins_tie]]
        is_small = (requests <= capacity.max(axis=0)).all(axis=1)
        return can_pack(capacity.T, requests[is_small])

    def _join_after(self, end_ns: int) -> Mask:
        """Return the launches whose nodes join no earlier than a wait ends. A further launch would not shorten it."""
        return np.asarray((end_ns <= self._launches.booted_ns) & (end_ns < self._diagnosis.run.until_ns))

    def _launch_in_progress(self, chosen: Mask) -> Finding | None:
        """Describe the latest of some launches, and prefer one that succeeds."""
        launches = self._launches
        (awaited,) = chosen.nonzero()
        if not len(awaited):
            return None
        joining = awaited[~launches.timed_out[awaited]]
        last = joining[-1] if len(joining) else awaited[-1]
        group = self._groups[launches.group[last]].name
        launch = f"A node of group {group} was launched at {format_duration(launches.launched_ns[last])}"
        if not len(joining):
            return Finding(Cause.LAUNCH_FAILED, f"{launch}, and did not join in time.", group, self._timeout_setting)
        if launches.booted_ns[last] == NEVER:
            return Finding(Cause.BOOTING, f"{launch}, and had not joined when the run ended.", group, "boot")
        boot = format_duration(launches.booted_ns[last] - launches.launched_ns[last])
        return Finding(Cause.BOOTING, f"{launch}, and took {boot} to join.", group, "boot")

    @property
    def _timeout_setting(self) -> str:
        return "max_node_provision_time" if isinstance(self._scaler, ClusterAutoscaler) else "registration"

    def _failure(self, backoff: Backoff) -> Finding:
        launches = self._launches
        is_late = launches.timed_out & (launches.group == backoff.group) & (launches.ended_ns == backoff.start_ns)
        if is_late.any():
            what = "a node had not joined in time"
            setting = self._timeout_setting
        elif self._fails_at_random[backoff.group]:
            what = "the cloud had rejected a launch"
            setting = "launch_failure"
        else:
            what = "the cloud had no capacity for it during a fault"
            setting = "faults"
        return self._unused_group(Cause.LAUNCH_FAILED, backoff, what, setting)

    def _interruption(self, backoff: Backoff) -> Finding:
        what = "Karpenter avoids the type and zone of an interrupted spot node, and it had no other option"
        return self._unused_group(Cause.UNAVAILABLE, backoff, what, "faults")

    def _unused_group(self, cause: Cause, backoff: Backoff, what: str, setting: str) -> Finding:
        group = self._groups[backoff.group].name
        detail = (
            f"Group {group} was not used from {format_duration(backoff.start_ns)} to "
            f"{format_duration(backoff.end_ns)}, because {what}."
        )
        return Finding(cause, detail, group, setting)

    def _delay(self, can_grow: Mask, considered_ns: int, end_ns: int) -> Finding | None:
        """Name the timer that delays a launch. Return None if no launch follows soon, as when the autoscaler halts."""
        scaler = self._scaler
        now_ns = self._state.now_ns
        assert scaler is not None
        setting = "scan_interval" if isinstance(scaler, ClusterAutoscaler) else "batch_max"
        patience_ns = _ROUNDS * duration_ns(getattr(scaler, setting)) + _COLLECTION_NS
        launches = self._launches
        # `next_ns` is the next launch or failed launch of a group that can grow, or else the end of the wait.
        later = can_grow[launches.group] & (launches.launched_ns > now_ns)
        failures_ns = [
            backoff.start_ns for backoff in self._backoffs if can_grow[backoff.group] and backoff.start_ns > now_ns
        ]
        next_ns = min([int(launches.launched_ns[later].min(initial=end_ns)), *failures_ns[:1]])
        if next_ns - max(now_ns, considered_ns) > patience_ns:
            return None
        if now_ns < considered_ns:
            setting = "new_pod_delay"
        # Name the group of the next launch, or else the first group that can grow.
        number = launches.group[later.argmax()] if later.any() else can_grow.argmax()
        group = self._groups[number].name
        value = format_duration(duration_ns(getattr(scaler, setting)))
        return Finding(Cause.SCALE_UP_DELAY, f"Group {group} could grow, and {setting} is {value}.", group, setting)
