"""A workload controller whose desired state is replicated to all members through Raft."""

from collections import Counter

from k8slab.application.workloads.restorable import DeploymentTable, RestorableWorkloads
from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.domain.ports import ClusterStatePort, CommandPort, EventSinkPort
from k8slab.domain.replicas import replicate


class ReplicatedWorkloads(RestorableWorkloads):
    """A `WorkloadController` whose changes to Deployments and their rollouts are replicated commands.

    The log orders the workloads, so each has the same number on every member. Their pods are replicated as part of the
    cluster state.
    """

    def __init__(self, state: ClusterStatePort, sink: EventSinkPort, commands: CommandPort) -> None:
        super().__init__(state, sink)
        self._commands = commands
        commands.register("deploy", super().add)
        commands.register("scale", super().scale)
        replicate(self, "workloads", commands, "change", "delete", "set_rollout")

    def export(self) -> DeploymentTable:
        """Count the created pods in the state, because only the leader tracks them."""
        created = self._dropped + Counter(self._state.pod_owner.tolist())
        return super().export()._replace(created=[created[owner] for owner in range(len(self._specs))])

    def _restore_derived(self) -> None:
        self._dropped = Counter(dict(enumerate(self._made))) - Counter(self._state.pod_owner.tolist())
        self._journal_start = self._state.version

    def add(self, spec: WorkloadSpec) -> int:
        """Add a workload on all members and return its number."""
        owner: int = self._commands.decide("deploy", spec)
        return owner

    def scale(self, owner: int, replicas: int) -> None:
        """Set the replica count on all members. An unchanged count proposes no command."""
        if self.replicas(owner) != replicas:
            self._commands.decide("scale", owner, replicas)
