"""An in-memory NodeRepositoryPort backed by a `ClusterState`."""

from k8slab.domain.models import Node
from k8slab.infrastructure.entity_view import EntityView
from k8slab.state import ClusterState


class InMemoryNodeRepository:
    """Stores nodes in the columns of a state. Thread-safe.

    If a pod repository shares the state, a node's `pods` are the pods bound to it, and its usage is their requests plus
    any additional usage that was saved.

    Parameters
    ----------
    state : ClusterState, optional
        The state to use. The default is a new one.

    Attributes
    ----------
    state : ClusterState
        The backing state.
    """

    def __init__(self, state: ClusterState | None = None) -> None:
        self.state = state if state is not None else ClusterState()
        self._window = EntityView(self.state)

    def save_node(self, node: Node) -> None:
        """Add or update a node.

        Parameters
        ----------
        node : Node
            The node. If it was read from this repository and neither `pods` nor usage was modified, the stored values
            of both are kept.

        Raises
        ------
        InputError
            If an amount is not a number.
        """
        self._window.save_node(self._window.with_failure_label(node), self._window.usage_changed(node))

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
        return self._window.get_node(node_id)

    def list_nodes(self) -> list[Node]:
        """Return copies of all nodes, in the order first saved."""
        return self._window.list_nodes()

    def update_node_resources(self, node_id: str, cpu_used: float, memory_used: float) -> None:
        """Set only the usage of a node.

        Parameters
        ----------
        node_id : str
            The ID of the node. An unknown ID is ignored.
        cpu_used : float
            CPU usage in cores.
        memory_used : float
            Memory usage in MiB.
        """
        with self.state.lock:
            node = self.get_node(node_id)
            if node is not None:
                node.cpu_used, node.memory_used = cpu_used, memory_used
                self.save_node(node)
