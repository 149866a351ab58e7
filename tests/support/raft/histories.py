"""Histories of calls to replicated orchestrators, and their sequential specification.

Each key is a node or a Deployment whose value is a version. Many calls change nothing: they read, apply the current
version again, or fail because the object does not exist.
"""

from dataclasses import replace
from typing import NamedTuple

from k8slab import ConsensusRole, Node, NodeState
from k8slab.domain.raft.errors import NotCommitted, NotLeader
from k8slab.errors import UnknownName
from k8slab.simulation.raft.linearizability import Operation, check_linearizable
from tests.support.orchestrator.orchestrators import pod

VERSIONS = ("v1", "v2")
ABSENT, PRESENT = "absent", "present"
# The call was rejected without any effect, or was a follower's read, which may be stale.
NO_ANSWER = "no answer"
# The call may take effect at any later time, or never.
UNKNOWN = "unknown"


class Request(NamedTuple):
    method: str
    key: str
    version: str


def _version_of(node):
    return ABSENT if node is None else node.labels["version"]


def _find_in_list(member, key):
    return _version_of(next((node for node in member.nodes.list_nodes() if node.node_id == key), None))


def _add_node(member, key, version):
    return member.add_node(Node(key, key, NodeState.READY, labels={"version": version}))


def _apply(member, key, version):
    return member.apply(key, replace(pod(key), container_image=f"web:{version}"), replicas=0)


APPLIES = {"add_node": _add_node, "apply": _apply}
DELETES = {
    "remove_node": lambda member, key: member.remove_node(key),
    "delete": lambda member, key: member.delete(key),
}
READS = {
    "get_node_status": lambda member, key: _version_of(member.get_node_status(key)),
    "get_node": lambda member, key: _version_of(member.nodes.get_node(key)),
    "list_nodes": _find_in_list,
}
EXISTENCE_CHECKS = {
    "rollout_status": lambda member, key: member.rollout_status(key),
    "scale": lambda member, key: member.scale(key, 0),
}
METHODS = {
    "node": ["add_node", "add_node", "remove_node", *READS],
    "deployment": ["apply", "apply", "delete", *EXISTENCE_CHECKS],
}


def random_request(rng, prefix="test-"):
    kind = rng.choice(list(METHODS))
    return Request(rng.choice(METHODS[kind]), f"{prefix}{kind}-{rng.randrange(2)}", rng.choice(VERSIONS))


def call(member, request):
    """Return a member's answer to a request."""
    before = member.consensus.standing
    try:
        answer = _answer(member, request)
    except NotCommitted:
        return UNKNOWN
    except NotLeader:
        return NO_ANSWER
    led_throughout = before[0] is ConsensusRole.LEADER and member.consensus.standing == before
    is_read = request.method in (*READS, "rollout_status")
    return NO_ANSWER if is_read and not led_throughout else answer


def _answer(member, request):
    method, key, version = request
    if method in APPLIES:
        return APPLIES[method](member, key, version)
    if method in READS:
        return READS[method](member, key)
    try:
        {**DELETES, **EXISTENCE_CHECKS}[method](member, key)
    except UnknownName:
        return ABSENT
    return PRESENT


def model(state, operation):
    """Return the next state and the right answer. The state is empty, or holds the version."""
    method, _, version = operation.argument
    if method in APPLIES:
        outcome = "unchanged" if state == (version,) else "configured"
        return (version,), outcome if state else "created"
    if method in READS:
        return state, state[0] if state else ABSENT
    return () if method in DELETES else state, PRESENT if state else ABSENT


class History:
    def __init__(self):
        self.operations = []

    def add(self, request, answer, invoked, returned):
        if answer == NO_ANSWER:
            return
        kind = "write" if request.method in APPLIES | DELETES else "read"
        if answer == UNKNOWN:
            answer = returned = None
        self.operations.append(Operation(0, kind, request.key, request, answer, invoked, returned))

    def verdict(self):
        return check_linearizable(self.operations, model)
