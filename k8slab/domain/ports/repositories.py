"""Ports that store pods and nodes. `k8slab.infrastructure.contract` checks adapters against them."""

from typing import Protocol, runtime_checkable

from k8slab.domain.models import (
    Node,
    Pod,
    PodPhase,
)


@runtime_checkable
class PodRepositoryPort(Protocol):
    """Stores pods by ID. A pod that is read back equals the saved pod in every field.

    Pods are copied on save and on read: modifying one has no effect until it is saved again. Implementations must be
    thread-safe.
    """

    def save_pod(self, pod: Pod) -> None:
        """Insert a pod, or replace the pod with the same ID without changing its position in the order.

        Parameters
        ----------
        pod : Pod
            The pod to store.
        """

    def get_pod(self, pod_id: str) -> Pod | None:
        """Look up a pod.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.

        Returns
        -------
        Pod or None
            A copy of the pod, or None if it does not exist.
        """

    def list_pods(self, namespace: str | None = None) -> list[Pod]:
        """List pods in the order in which they were first saved.

        Parameters
        ----------
        namespace : str, optional
            List only the pods of this namespace. By default all pods.

        Returns
        -------
        list of Pod
            Copies of the pods.
        """

    def delete_pod(self, pod_id: str) -> bool:
        """Delete a pod.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.

        Returns
        -------
        bool
            False if the pod does not exist.
        """

    def update_pod_phase(self, pod_id: str, phase: PodPhase) -> None:
        """Set a pod's phase and no other field. Do nothing if the pod does not exist.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.
        phase : PodPhase
            The new phase.
        """


@runtime_checkable
class NodeRepositoryPort(Protocol):
    """Stores nodes by ID, under the same rules as `PodRepositoryPort`.

    A node's usage may exceed both the requests of its pods and its allocatable resources.
    """

    def save_node(self, node: Node) -> None:
        """Insert a node, or replace the node with the same ID without changing its position in the order.

        Parameters
        ----------
        node : Node
            The node to store.
        """

    def get_node(self, node_id: str) -> Node | None:
        """Look up a node.

        Parameters
        ----------
        node_id : str
            The ID of the node.

        Returns
        -------
        Node or None
            A copy of the node, or None if it does not exist.
        """

    def list_nodes(self) -> list[Node]:
        """List all nodes in the order in which they were first saved. Schedulers break ties by this order.

        Returns
        -------
        list of Node
            Copies of the nodes.
        """

    def update_node_resources(self, node_id: str, cpu_used: float, memory_used: float) -> None:
        """Set a node's usage and no other field. Do nothing if the node does not exist.

        Parameters
        ----------
        node_id : str
            The ID of the node.
        cpu_used : float
            CPU in use, in cores.
        memory_used : float
            Memory in use, in MiB.
        """
