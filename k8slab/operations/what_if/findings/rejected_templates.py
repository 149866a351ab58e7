"""Find the workloads that cannot replace their pods after a change to a ResourceQuota or a LimitRange."""

from collections.abc import Iterator
from functools import partial

from k8slab.datasets.kubernetes.admission import Admission, admitted_pod
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import owner_of, priority
from k8slab.domain.admission.quota import ExceededQuota
from k8slab.operations.what_if.findings.pod_templates import pod_templates
from k8slab.operations.what_if.findings.simulated_change import Harm, Side, SimulatedChange
from k8slab.operations.what_if.outcomes import NOT_CREATED
from k8slab.operations.what_if.reasons import Reason
from k8slab.simulation.adoption.pod_templates import next_pod_of


def find(change: SimulatedChange) -> Iterator[Harm]:
    """Yield each workload whose next pods are rejected only with the change, unless the simulation has shown that."""
    edited = change.after.dump.edited_since(change.before.dump)
    namespaces = {obj.namespace for obj in edited if obj.kind in ("ResourceQuota", "LimitRange")}
    if not namespaces:
        return
    before, after = (partial(_rejection, side, Admission(side.dump.copy())) for side in (change.before, change.after))
    shown = {item.workload for item in change.outcomes if item.outcome == NOT_CREATED}
    for name, pods, obj, earlier, _ in pod_templates(change, namespaces):
        owner = owner_of(obj)
        if name in shown or (obj.kind == "Pod" and (owner is None or owner.kind == "Node")):
            continue
        text, quota = after(name, obj)
        if text and (earlier is None or not any(before(name, earlier))):
            yield Harm(name, pods, Reason(f"its next pods would be rejected: {text}", quota=quota))


def _rejection(side: Side, admission: Admission, name: str, obj: ApiObject) -> tuple[str, ExceededQuota | None]:
    """Return why a workload cannot replace all its pods, or start one if it has none, and the quota that is full."""
    world = side.steady.world
    workload = side.adoption.workloads_by_name.get(name)
    rows = world.workloads.pods(world.workloads.owner(name)) if workload else [world.state.pod_row(obj.full_name)]
    pod, rejection, *_ = next_pod_of(obj, [] if workload is None else workload.pods, admission)
    if rejection or world.workloads.gate is None:
        return rejection, None
    result = world.workloads.gate.check_replacements(obj.namespace, admitted_pod(pod), priority(pod), list(rows))
    return result.message, result.exceeded
