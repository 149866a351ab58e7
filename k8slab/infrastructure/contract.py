"""Contract tests for the repository ports, which you can run on your own adapter.

    from k8slab.infrastructure.contract import check_node_repository, check_pod_repository

    check_pod_repository(lambda: MyPodRepository(tmp_path / "pods.db"))

The factory must return an empty repository on each call. A check raises AssertionError with a description of the first
violation.
"""

import threading
from collections.abc import Callable, Sequence
from dataclasses import fields
from datetime import UTC, datetime
from typing import Any, Final

from k8slab.domain.models import Node, NodeState, Pod, PodPhase
from k8slab.domain.ports import NodeRepositoryPort, PodRepositoryPort

_THREADS: Final = 8
_SAVES_PER_THREAD: Final = 25


def check_pod_repository(make: Callable[[], PodRepositoryPort]) -> None:
    """Check that an adapter satisfies the contract of PodRepositoryPort.

    Parameters
    ----------
    make : callable
        Returns a new, empty repository on each call.

    Raises
    ------
    AssertionError
        At the first violation.
    """
    _check_pod_round_trip(make())
    _check_pod_listing(make())
    _check_pod_updates(make())
    _check_pod_isolation(make())
    repo = make()
    _in_threads(lambda number: repo.save_pod(_pod(f"pod-{number}")))
    _expect(
        len(repo.list_pods()),
        _THREADS * _SAVES_PER_THREAD,
        f"pods after {_THREADS} threads saved {_SAVES_PER_THREAD} each",
    )


def check_node_repository(make: Callable[[], NodeRepositoryPort]) -> None:
    """Check that an adapter satisfies the contract of NodeRepositoryPort.

    Parameters
    ----------
    make : callable
        Returns a new, empty repository on each call.

    Raises
    ------
    AssertionError
        At the first violation.
    """
    _check_node_round_trip(make())
    _check_node_updates(make())
    _check_node_isolation(make())
    repo = make()
    _in_threads(lambda number: repo.save_node(_node(f"node-{number}")))
    _expect(
        len(repo.list_nodes()),
        _THREADS * _SAVES_PER_THREAD,
        f"nodes after {_THREADS} threads saved {_SAVES_PER_THREAD} each",
    )


# -- pods ----------------------------------------------------------------------


def _pod(pod_id: str, **changes: Any) -> Pod:
    defaults: dict[str, Any] = {
        "name": "web",
        "namespace": "shop",
        "node_id": "",
        "phase": PodPhase.PENDING,
        "container_image": "nginx:1.27",
    }
    return Pod(pod_id, **{**defaults, **changes})


def _full_pod() -> Pod:
    """Return a pod with no default field values, and with amounts finer than one mCPU or byte."""
    return _pod(
        "p",
        node_id="a-node-unknown-here",
        phase=PodPhase.RUNNING,
        replicas=3,
        cpu_request=0.1234567,
        memory_request=100.0000001,
        cpu_limit=1 / 3,
        memory_limit=2048.5,
        restart_count=2,
        labels={"app": "web", "tier": ""},
        created_at=datetime(2024, 2, 29, 12, 0, 0, 123456, tzinfo=UTC),
        last_restart=datetime(2024, 3, 1, tzinfo=UTC),
        tolerations=["gpu=a100:NoExecute", "spot"],
        priority=-7,
    )


def _check_pod_round_trip(repo: PodRepositoryPort) -> None:
    _expect(repo.get_pod("nobody"), None, "get_pod of an id that was never saved")
    _expect(repo.list_pods(), [], "list_pods of an empty repository")
    for saved in (_pod("plain"), _full_pod()):
        repo.save_pod(saved)
        _expect_same(repo.get_pod(saved.pod_id), saved, "get_pod")
    _expect_same(repo.list_pods()[1], _full_pod(), "list_pods")


def _check_pod_listing(repo: PodRepositoryPort) -> None:
    for pod_id, namespace in (("z", "shop"), ("a", "bank"), ("m", "shop")):
        repo.save_pod(_pod(pod_id, namespace=namespace))
    _expect([pod.pod_id for pod in repo.list_pods()], ["z", "a", "m"], "list_pods, in the order first saved")
    _expect([pod.pod_id for pod in repo.list_pods("shop")], ["z", "m"], "list_pods('shop')")
    _expect([pod.pod_id for pod in repo.list_pods(namespace="none")], [], "list_pods of a namespace without pods")


def _check_pod_updates(repo: PodRepositoryPort) -> None:
    for pod_id in ("first", "second"):
        repo.save_pod(_pod(pod_id))
    changed = _pod("first", name="api", namespace="bank", cpu_request=2.0, priority=3, labels={"app": "api"})
    repo.save_pod(changed)
    _expect([pod.pod_id for pod in repo.list_pods()], ["first", "second"], "list_pods after saving a pod again")
    _expect_same(repo.get_pod("first"), changed, "get_pod of a pod that was saved again")
    repo.update_pod_phase("first", PodPhase.FAILED)
    changed.phase = PodPhase.FAILED
    _expect_same(repo.get_pod("first"), changed, "get_pod after update_pod_phase, which must change only the phase,")
    repo.update_pod_phase("nobody", PodPhase.RUNNING)
    _expect(repo.get_pod("nobody"), None, "get_pod after update_pod_phase of an id that was never saved")
    _expect(repo.delete_pod("first"), True, "delete_pod of an existing pod")
    _expect(repo.delete_pod("first"), False, "delete_pod of a deleted pod")
    _expect(repo.get_pod("first"), None, "get_pod of a pod that was deleted")
    repo.save_pod(_pod("first"))
    _expect([pod.pod_id for pod in repo.list_pods()], ["second", "first"], "list_pods after deleting and saving again")


def _check_pod_isolation(repo: PodRepositoryPort) -> None:
    original = _full_pod()
    repo.save_pod(original)
    for context, pod in (
        ("that was saved", original),
        ("from get_pod", repo.get_pod("p")),
        ("from list_pods", repo.list_pods()[0]),
    ):
        assert pod is not None
        pod.phase = PodPhase.FAILED
        pod.labels["changed"] = "yes"
        pod.tolerations.append("changed")
        _expect_same(repo.get_pod("p"), _full_pod(), f"get_pod, after the object {context} was changed and not saved,")


# -- nodes -----------------------------------------------------------------------


def _node(node_id: str, **changes: Any) -> Node:
    return Node(node_id, **{"name": f"host of {node_id}", "state": NodeState.READY, **changes})


def _full_node() -> Node:
    """Return an overcommitted node with no default field values, unknown pods and amounts finer than one mCPU."""
    return _node(
        "n",
        state=NodeState.CORDONED,
        cpu_capacity=8.5,
        memory_capacity=1000.25,
        cpu_allocatable=7.0000001,
        memory_allocatable=900.0000001,
        cpu_used=10.1234567,
        memory_used=950.0000001,
        pods=["ghost-2", "ghost-1"],
        labels={"zone": "zone-1"},
        taints=["gpu=a100:NoExecute", "spot"],
        last_heartbeat=datetime(2024, 2, 29, 12, 0, 0, 123456, tzinfo=UTC),
    )


def _check_node_round_trip(repo: NodeRepositoryPort) -> None:
    _expect(repo.get_node("nobody"), None, "get_node of an id that was never saved")
    _expect(repo.list_nodes(), [], "list_nodes of an empty repository")
    zero_capacity = _node("nothing", cpu_allocatable=0, memory_allocatable=0, cpu_used=1.5)
    for saved in (_node("plain"), zero_capacity, _node("used", cpu_used=10.0), _full_node()):
        repo.save_node(saved)
        _expect_same(repo.get_node(saved.node_id), saved, "get_node")
    _expect_same(repo.list_nodes()[3], _full_node(), "list_nodes")


def _check_node_updates(repo: NodeRepositoryPort) -> None:
    for node_id in ("z", "a", "m"):
        repo.save_node(_node(node_id))
    changed = _node("z", name="other", state=NodeState.NOT_READY, cpu_allocatable=1.0, pods=["p"], cpu_used=0.5)
    repo.save_node(changed)
    _expect([node.node_id for node in repo.list_nodes()], ["z", "a", "m"], "list_nodes, in the order first saved")
    _expect_same(repo.get_node("z"), changed, "get_node of a node that was saved again")
    repo.update_node_resources("z", cpu_used=0.1234567, memory_used=33.3)
    changed.cpu_used, changed.memory_used = 0.1234567, 33.3
    _expect_same(repo.get_node("z"), changed, "get_node after update_node_resources, which must change only usage,")
    repo.update_node_resources("nobody", 1.0, 1.0)
    _expect(repo.get_node("nobody"), None, "get_node after update_node_resources of an id that was never saved")


def _check_node_isolation(repo: NodeRepositoryPort) -> None:
    original = _full_node()
    repo.save_node(original)
    for context, node in (
        ("that was saved", original),
        ("from get_node", repo.get_node("n")),
        ("from list_nodes", repo.list_nodes()[0]),
    ):
        assert node is not None
        node.cpu_used = 0.0
        node.pods.append("changed")
        node.labels["changed"] = "yes"
        node.taints.append("changed")
        _expect_same(
            repo.get_node("n"), _full_node(), f"get_node, after the object {context} was changed and not saved,"
        )


# -- shared helpers --------------------------------------------------------------


def _expect(actual: object, expected: object, context: str) -> None:
    if actual != expected:
        raise AssertionError(f"{context}: got {actual!r}, expected {expected!r}")


def _expect_same(actual: Pod | Node | None, expected: Pod | Node, context: str) -> None:
    if actual is None:
        raise AssertionError(f"{context}: got None, expected {expected!r}")
    for field in fields(expected):
        _expect(getattr(actual, field.name), getattr(expected, field.name), f"{context} returns a wrong {field.name}")


def _in_threads(save: Callable[[int], None]) -> None:
    """Call `save` from several threads at once. Raises AssertionError if any call raises."""
    raised: list[Exception] = []

    def run(numbers: Sequence[int]) -> None:
        try:
            for number in numbers:
                save(number)
        except Exception as error:
            raised.append(error)

    threads = [
        threading.Thread(target=run, args=(range(first, _THREADS * _SAVES_PER_THREAD, _THREADS),))
        for first in range(_THREADS)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if raised:
        raise AssertionError(f"saving from {_THREADS} threads raised {raised[0]!r}") from raised[0]
