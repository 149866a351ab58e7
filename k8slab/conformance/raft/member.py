"""Step-by-step conformance checks of one or more members: transition.json, node.json and network.json.

The cases were recorded from etcd-raft. A transition delivers one message to one member, a node case applies a series of
steps to one member, and a network case lets several members exchange messages. After each step, a case lists only the
fields that changed (`expect`), the messages that may be sent at once (`out`), and the replies that must wait until the
state is stored (`out_persist`). A step's `force` overwrites fields before the step runs. The string in each
`CaseResult`, such as "C", is the tier that says what must match; see `suite`.
"""

from collections import deque
from typing import Any

from k8slab.conformance.raft.codec import (
    CORE_FIELDS,
    Json,
    decode_change,
    decode_data,
    decode_entries,
    decode_message,
    decode_snapshot,
    decode_state,
    encode_message,
    encode_state,
    name,
    override_state,
)
from k8slab.conformance.raft.outcome import Case, CaseResult, changed_fields, compare_exactly, differences
from k8slab.domain.raft import Raft, follower, replication
from k8slab.domain.raft.messages import NO_MEMBER, Message

DROPPED = "raft proposal dropped"
NO_SUCH_PEER = "raft: cannot step as peer not found"
# Local message types, which never come from a peer. Their term is handled like the term of any other message.
_LOCAL = frozenset({"campaign", "beat", "check_quorum", "forget_leader", "unreachable", "snapshot_status"})


def deliver(raft: Raft, value: Json) -> str | None:
    """Deliver a message or perform the action of a local message. Return the etcd-raft error message, if any."""
    kind = value["type"]
    source = name(value.get("from", 0))
    term = value.get("term", 0)
    if kind in _LOCAL and term > raft.term:
        raft.become_follower(term, NO_MEMBER)
    if kind in _LOCAL and 0 < term < raft.term:  # The message is stale. Term 0 means that it has no term.
        return None
    if kind == "campaign":
        raft.campaign()
    elif kind == "beat":
        raft.heartbeat()
    elif kind == "check_quorum":
        raft.check_quorum()
    elif kind == "forget_leader":
        raft.forget_leader()
    elif kind == "unreachable":
        raft.report_unreachable(source)
    elif kind == "snapshot_status":
        raft.report_snapshot(source, failed=value.get("reject", False))
    else:
        known = len(raft.read_states)
        accepted = raft.step(decode_message(value))
        if kind == "read_index_resp" and len(value.get("entries", ())) != 1:
            del raft.read_states[known:]  # The response does not identify a read.
        if not accepted and kind == "propose":
            return DROPPED
        if not accepted and kind.endswith("_resp"):
            return NO_SUCH_PEER
    return None


def flush(raft: Raft) -> None:
    """Treat pending state as durable: process self-addressed responses and release the others."""
    while raft.replies:
        replies = raft.replies
        raft.replies = []
        for reply in replies:
            if reply.target == raft.member_id:
                raft.step(reply)
            else:
                raft.messages.append(reply)


def drain_messages(raft: Raft) -> list[Message]:
    """Flush a member, then remove and return its outgoing messages."""
    flush(raft)
    sent = raft.messages
    raft.messages = []
    return sent


class Recorder:
    """Records a member's state changes and outgoing messages between steps."""

    def __init__(self, state: Json, config: Json) -> None:
        self.raft = decode_state(state, config)
        self.before = encode_state(self.raft)
        # The numbers of messages and of replies at the last checkpoint.
        self._messages = 0
        self._replies = 0

    def take_changes(self) -> Json:
        """Return the changes since the last checkpoint in the format of the cases, and set a new checkpoint."""
        raft = self.raft
        after = encode_state(self.raft)
        new = {
            "expect": changed_fields(self.before, after),
            "out": list(map(encode_message, raft.messages[self._messages :])),
            "out_persist": list(map(encode_message, raft.replies[self._replies :])),
        }
        self.checkpoint()
        return {key: value for key, value in new.items() if value}

    def checkpoint(self) -> None:
        """Make the current state the baseline for later changes."""
        self.before = encode_state(self.raft)
        self._messages = len(self.raft.messages)
        self._replies = len(self.raft.replies)

    def flush(self) -> None:
        """Treat pending state as durable: process self-addressed responses and release the others."""
        flush(self.raft)
        self._replies = 0

    def collect(self) -> list[Message]:
        """Flush, then remove and return the outgoing messages."""
        self._messages = self._replies = 0
        return drain_messages(self.raft)


def check_transition(case: Case) -> CaseResult:
    recorder = Recorder(case["before"], case["config"])
    timeout = recorder.raft.election_timeout
    error = deliver(recorder.raft, case["message"])
    recorder.raft.election_timeout = case.get("inject_timeout", timeout)
    observed = recorder.take_changes()
    actual = {"after": observed.pop("expect", {}), **observed, **({"error": error} if error else {})}
    # The timeout is random, so it is never compared.
    actual["after"].pop("randomized_timeout", None)
    expected = {key: case[key] for key in ("after", "out", "out_persist", "error") if key in case}
    return compare_exactly("C", expected, actual)


# -- node.json -------------------------------------------------------------------


def check_node(case: Case) -> CaseResult:
    recorder = Recorder(case["init"], case["config"])
    actual: list[Json] = []
    mismatches: list[str] = []
    for position, step in enumerate(case["steps"]):
        observed = _run_node_step(recorder, step)
        expected = {
            key: step[key]
            for key in ("expect", "out", "out_persist", "error", "returns", "collected")
            if key in step and step[key] != []
        }
        actual.append(observed)
        mismatches += differences(f"steps[{position}] {step['op']}", expected, observed)
    return CaseResult(not mismatches, "C", actual, mismatches)


def _run_node_step(recorder: Recorder, step: Json) -> Json:
    override_state(recorder.raft, step.get("force", {}))
    recorder.checkpoint()
    # Keep the timeout unless the step injects one, so that no case depends on this core's random draws.
    timeout = recorder.raft.election_timeout
    extra = dict[str, Any]()
    if step["op"] == "flush":
        recorder.flush()
    elif step["op"] == "collect":
        extra["collected"] = list(map(encode_message, recorder.collect()))
    elif step["op"] == "step":
        extra["error"] = deliver(recorder.raft, step["arg"])
    else:
        extra["returns"] = _OPERATIONS[step["op"]](recorder.raft, step.get("arg"))
    recorder.raft.election_timeout = step.get("inject_timeout", timeout)
    observed = recorder.take_changes()
    if "expect" in observed:
        # The timeout is random, so it is never compared.
        observed["expect"].pop("randomized_timeout", None)
        if not observed["expect"]:
            del observed["expect"]
    return {**observed, **{key: value for key, value in extra.items() if value not in (None, [])}}


def _load_state(raft: Raft, state: Json) -> None:
    raft.term = state["term"]
    raft.vote = name(state["vote"])
    raft.log.commit_to(state["commit"])


def _leader_append(raft: Raft, entries: list[list[Any]]) -> bool:
    return replication.append_entries(raft, decode_entries(entries))


def _send_append(raft: Raft, arg: Json) -> None:
    replication.send_append(raft, name(arg["to"]))


def _send_heartbeat(raft: Raft, arg: Json) -> None:
    replication.send_heartbeat(raft, name(arg["to"]), decode_data(arg.get("context")))


def _handle(raft: Raft, arg: Json) -> None:
    handlers = {
        "append": follower.handle_append,
        "heartbeat": follower.handle_heartbeat,
        "snapshot": follower.handle_snapshot,
    }
    handlers[arg["type"]](raft, decode_message(arg))


def _restore(raft: Raft, arg: Json) -> bool:
    return follower.restore(raft, decode_snapshot(arg))


def _apply_change(raft: Raft, arg: Json) -> None:
    raft.apply_change(decode_change(arg))


_OPERATIONS: dict[str, Any] = {
    "tick": lambda raft, arg: raft.tick(),
    "become_follower": lambda raft, arg: raft.become_follower(arg["term"], name(arg["lead"])),
    "become_candidate": lambda raft, arg: raft.become_candidate(),
    "become_pre_candidate": lambda raft, arg: raft.become_pre_candidate(),
    "become_leader": lambda raft, arg: raft.become_leader(),
    "load_state": _load_state,
    "apply_conf_change": _apply_change,
    "leader_append": _leader_append,
    "maybe_commit": lambda raft, arg: replication.maybe_commit(raft),
    "broadcast_append": lambda raft, arg: replication.broadcast_append(raft),
    "send_append": _send_append,
    "send_heartbeat": _send_heartbeat,
    "handle": _handle,
    "restore": _restore,
}


# -- network.json ----------------------------------------------------------------


class FifoNetwork:
    """Members connected by a FIFO queue. Configurable rules drop messages when they are sent."""

    def __init__(self, case: Case) -> None:
        self.recorders = {
            int(member): Recorder(state, case["configs"][member])
            for member, state in case["init"].items()
            if state != "blackhole"
        }
        # The rules: the pairs of sender and receiver, and the message types, whose messages are dropped.
        self.cut: set[tuple[int, int]] = set()
        self.ignored: set[str] = set()

    def send(self, values: list[Json]) -> None:
        """Deliver these messages, and all messages that they cause, in order."""
        queue = deque(values)
        while queue:
            value = queue.popleft()
            recorder = self.recorders.get(value.get("to", 0))
            if recorder is None:
                continue
            deliver(recorder.raft, value)
            queue.extend(sent for sent in map(encode_message, recorder.collect()) if self._passes(sent))

    def update_rules(self, step: Json) -> None:
        """Update the rules for dropping messages."""
        op: str = step["op"]
        arg: Any = step.get("arg")
        if op == "cut":
            self.cut |= {(arg[0], arg[1]), (arg[1], arg[0])}
        elif op == "isolate":
            # Cut the member off from all others in both directions. The recorded cases have at most 5 members.
            self.cut |= {pair for other in range(1, 10) for pair in ((arg, other), (other, arg)) if other != arg}
        elif op == "drop" and arg["p"] >= 1:  # `p` is the probability of a drop. Only a certain drop is applied.
            self.cut.add((arg["from"], arg["to"]))
        elif op == "ignore_type":
            self.ignored.add(arg)
        elif op == "heal":
            self.cut.clear()
            self.ignored.clear()

    def _passes(self, value: Json) -> bool:
        return value["type"] not in self.ignored and (value.get("from", 0), value.get("to", 0)) not in self.cut


def check_network(case: Case) -> CaseResult:
    network = FifoNetwork(case)
    actual: list[Json] = []
    core: list[str] = []
    informational: list[str] = []
    for position, step in enumerate(case["steps"]):
        observed = _run_network_step(network, step)
        actual.append({"expect": observed} if observed else {})
        for difference in differences(f"steps[{position}] {step['op']}", step.get("expect", {}), observed):
            (core if _is_core(difference) else informational).append(difference)
    return CaseResult(not core, "B", actual, core + [f"beyond the core: {text}" for text in informational])


def _run_network_step(network: FifoNetwork, step: Json) -> Json:
    for member, fields in step.get("force", {}).items():
        override_state(network.recorders[int(member)].raft, fields)
        network.recorders[int(member)].checkpoint()
    timeout = {str(member): recorder.raft.election_timeout for member, recorder in network.recorders.items()}
    timeout |= step.get("inject_timeout", {})
    if step["op"] == "send":
        network.send(step["arg"])
    else:
        network.update_rules(step)
    observed = {}
    for member, recorder in network.recorders.items():
        recorder.raft.election_timeout = timeout[str(member)]
        new = recorder.take_changes().get("expect", {})
        new.pop("randomized_timeout", None)
        if new:
            observed[str(member)] = new
    return observed


def _is_core(difference: str) -> bool:
    """Return whether a difference, formatted as `steps[1] send.2.commit: ...`, is in one of `CORE_FIELDS`."""
    path = difference.split(":")[0]
    parts = path.split(".")  # the step, the member, and the field
    if len(parts) < 3:
        return True  # The difference concerns a whole step or a whole member.
    field = parts[2].split("[")[0]  # "log[3]" belongs to the field "log"
    return field in CORE_FIELDS
