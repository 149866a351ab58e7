"""Conformance checks of whole clusters, with stores and state machines: script.json and schedule.json.

Both files hold steps that were recorded from etcd-raft, with the state after each. A script makes every delivery and
every write to storage a step of its own. A schedule has larger steps, such as a crash or a partition, and runs the
cluster after each until it is quiescent, which means that no member has work left and no message is in flight.

A `Ready` is the batch of work that a member hands to its host: state and entries to store, messages to send and entries
to apply. The cases number the members from 1; `name` and `number` convert to and from the core's member IDs. The string
in each `CaseResult`, such as "B", is the tier that says what must match; see `suite`.
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from k8slab.conformance.raft.codec import (
    CORE_FIELDS,
    Json,
    MembershipChangeV1,
    decode_change,
    decode_config,
    decode_data,
    encode_data,
    encode_membership,
    encode_message,
    encode_progress_map,
    encode_state,
    name,
    number,
    payload_bytes,
)
from k8slab.conformance.raft.outcome import Case, CaseResult, changed_fields, differences
from k8slab.domain.raft import Entry, Membership, MembershipChange, Message, Raft, RaftConfig, Ready, Snapshot
from k8slab.domain.raft.store import MemoryLogStore

DROPPED: Final = "raft proposal dropped"
# The final proposal of a schedule was recorded without checking whether it was dropped.
_FINAL_PROPOSAL: Final = "final"


class ReadyAck(NamedTuple):
    """A self-addressed message that acknowledges the storing or applying of a `Ready`.

    target : the member that sends and receives the message
    ready  : the `Ready` that was processed
    stored : True if the `Ready` was stored, and False if it was applied
    """

    target: str
    ready: Ready
    stored: bool


class RecordingStateMachine:
    """A state machine that records the applied payloads."""

    def __init__(self, snapshot: Snapshot | None) -> None:
        self.index = self.term = 0
        self.membership = Membership()
        self.payloads: tuple[Any, ...] = ()
        if snapshot is not None:
            self.install(snapshot)

    def install(self, snapshot: Snapshot) -> None:
        self.index = snapshot.index
        self.term = snapshot.term
        self.membership = snapshot.membership
        self.payloads = snapshot.data or ()

    def apply(self, entry: Entry, raft: Raft) -> None:
        if isinstance(entry.data, MembershipChange):
            self.membership = raft.apply_change(entry.data)
        elif entry.data is not None:
            self.payloads += (entry.data,)
        self.index = entry.index
        self.term = entry.term

    def snapshot(self) -> Snapshot:
        return Snapshot(self.index, self.term, self.membership, self.payloads)


class Node:
    """A member with its store and state machine.

    `installs` is whether the state machine installs snapshots from the leader.
    """

    def __init__(self, member: int, config: RaftConfig, store: MemoryLogStore, *, installs: bool = True) -> None:
        self.member = member
        self.installs = installs
        self.config = config
        self.store = store
        self.up = False
        # With asynchronous storage: the batches that still have to be stored, and that still have to be applied.
        self.to_store: deque[Ready] = deque()
        self.to_apply: deque[Ready] = deque()
        self.start()

    def start(self) -> None:
        """Start from the stored state and discard all volatile state."""
        hard_state, log = self.store.load(
            max_applying_bytes=self.config.max_applying_bytes, payload_bytes=self.config.payload_bytes
        )
        self.app = RecordingStateMachine(self.store.snapshot)
        self.raft = Raft(name(self.member), self.app.membership, config=self.config, log=log, hard_state=hard_state)
        # The index of each answered read, by its context.
        self.reads: Json = {}
        self.up = True
        # The member's role and leader as of its last `Ready`.
        self._known_roles = self._roles
        self._offer_snapshot()

    @property
    def _roles(self) -> tuple[str, str]:
        return self.raft.role, self.raft.leader

    @property
    def has_output(self) -> bool:
        """Whether etcd-raft would have a `Ready`, which includes a change of role or leader."""
        return self.raft.has_ready or self._roles != self._known_roles

    def take_ready(self) -> Ready:
        self._known_roles = self._roles
        ready = self.raft.ready()
        for read in ready.reads:
            self.reads[str(read.context)] = read.index
        return ready

    def persist(self, ready: Ready) -> None:
        self.store.save(ready)
        if ready.snapshot is not None and self.installs:
            self.app.install(ready.snapshot)
            self._offer_snapshot()

    def apply(self, ready: Ready) -> None:
        for entry in ready.committed:
            self.app.apply(entry, self.raft)
            self._offer_snapshot()

    def _offer_snapshot(self) -> None:
        """Offer the current state machine as the snapshot for lagging followers, even if it is not stored."""
        if self.app.index:
            self.raft.log.snapshot = self.app.snapshot()


# -- script.json -----------------------------------------------------------------


class ScriptRunner:
    """The `InteractionEnv` of etcd-raft, in which each `Ready` and each delivery is an explicit step."""

    def __init__(self) -> None:
        self.nodes: dict[int, Node] = {}
        self.queue: list[Message | ReadyAck] = []

    def run_step(self, step: Json) -> str | None:
        """Run one step. Return the error message if it was rejected."""
        error: str | None = _SCRIPT_STEPS[step["op"]](self, step)
        return error

    @property
    def quiet(self) -> bool:
        return not self.queue and not any(
            node.has_output or node.to_store or node.to_apply for node in self.nodes.values()
        )

    def add_nodes(self, step: Json) -> None:
        config = decode_config(
            {"election_tick": 3, "max_inflight_msgs": 2**31 - 1, **step},
            pre_vote=step.get("pre_vote", False),
            check_quorum=step.get("check_quorum", False),
        )
        for _ in range(step["count"]):
            member = len(self.nodes) + 1
            # The state machines of `InteractionEnv` keep their history and do not install snapshots.
            self.nodes[member] = Node(member, config, MemoryLogStore(_boot_snapshot(step)), installs=False)

    def process_ready(self, member: int) -> None:
        """Take a member's `Ready` and send its messages. Store and apply it now, or queue it if storage is async."""
        node = self.nodes[member]
        ready = node.take_ready()
        self.queue += ready.messages
        if not node.config.async_storage:
            node.persist(ready)
            node.apply(ready)
            self.queue += ready.replies
            node.raft.advance(ready)
            return
        if ready.hard_state is not None or ready.entries or ready.snapshot or ready.replies or ready.own:
            node.to_store.append(ready)
        if ready.committed:
            node.to_apply.append(ready)

    def store_next(self, member: int) -> None:
        node = self.nodes[member]
        ready = node.to_store.popleft()
        node.persist(ready)
        self.queue += [*ready.replies, ReadyAck(name(member), ready, True)]

    def apply_next(self, member: int) -> None:
        node = self.nodes[member]
        ready = node.to_apply.popleft()
        node.apply(ready)
        self.queue.append(ReadyAck(name(member), ready, False))

    def deliver(self, member: int, *, drop: bool = False, kind: str | None = None) -> bool:
        """Deliver or drop the queued messages for a member. Return whether there were any."""
        target = name(member)
        selected: list[Message | ReadyAck] = []
        remaining: list[Message | ReadyAck] = []
        for item in self.queue:
            has_wanted_kind = kind is None or getattr(item, "kind", None) == kind  # A `ReadyAck` has no kind.
            if item.target == target and has_wanted_kind:
                selected.append(item)
            else:
                remaining.append(item)
        self.queue = remaining
        if not drop:
            for item in selected:
                self._dispatch(self.nodes[member], item)
        return bool(selected)

    def _dispatch(self, node: Node, item: Message | ReadyAck) -> None:
        if isinstance(item, Message):
            node.raft.step(item)
        elif item.stored:
            node.raft.stored(item.ready)
        else:
            node.raft.applied(item.ready)

    def stabilize(self, members: Iterable[int]) -> None:
        """Process, deliver, store and apply for these members until none of them has work left."""
        busy = True
        while busy:
            busy = False
            for member in members:
                if self.nodes[member].has_output:
                    busy = True
                    self.process_ready(member)
            for member in members:
                busy |= self.deliver(member)
            for member in members:
                busy |= self._drain(self.nodes[member].to_store, self.store_next, member)
            for member in members:
                busy |= self._drain(self.nodes[member].to_apply, self.apply_next, member)

    def _drain(self, work: deque[Ready], handler: Callable[[int], None], member: int) -> bool:
        had_work = bool(work)
        while work:
            handler(member)
        return had_work

    def send_snapshot(self, step: Json) -> None:
        node = self.nodes[step["from"]]
        self.queue.append(
            Message(
                "snapshot",
                name(step["from"]),
                name(step["to"]),
                node.raft.term,
                snapshot=node.app.snapshot(),
            )
        )

    def compact(self, step: Json) -> None:
        # The snapshot of the applied state is already offered, even if the core has not seen the acknowledgment.
        node = self.nodes[step["node"]]
        node.raft.compact(step["index"])
        node.store.compact(step["index"])

    def observe(self) -> Json:
        return {str(member): self._observed(node) for member, node in self.nodes.items()}

    def _observed(self, node: Node) -> Json:
        state = encode_state(node.raft)
        store = node.store
        return {
            **{field: state[field] for field in (*CORE_FIELDS, "applied")},
            "disk": {
                "term": store.hard_state.term,
                "vote": number(store.hard_state.vote),
                "commit": store.hard_state.commit,
                "first_index": store.base_index + 1,
                "last_index": store.last_index,
            },
            "app": {
                "index": node.app.index,
                "data": "".join(map(str, node.app.payloads)),
                "conf": encode_membership(node.app.membership),
            },
        }

    def observe_strict(self) -> Json:
        """Return implementation-specific state: progress, in-flight messages and members with output."""
        leaders = {str(member_id): node for member_id, node in self.nodes.items() if node.raft.role == "leader"}
        return {
            "progress": {member: encode_progress_map(node.raft) for member, node in leaders.items()},
            "in_flight": [encode_message(item) for item in self.queue if isinstance(item, Message)],
            "has_ready": [member for member, node in self.nodes.items() if node.has_output],
        }


def _boot_snapshot(step: Json) -> Snapshot | None:
    """Return the snapshot from which the nodes bootstrap, if the step has one."""
    if "boot_index" not in step:
        return None
    membership = Membership.of(map(name, step.get("voters", [])), learners=map(name, step.get("learners", [])))
    return Snapshot(step["boot_index"], 1, membership)


def _propose(script: ScriptRunner, step: Json) -> str | None:
    return None if script.nodes[step["node"]].raft.propose(decode_data(step["data"])) else DROPPED


def _propose_change(script: ScriptRunner, step: Json) -> str | None:
    change = decode_change(step, MembershipChangeV1 if step.get("v1") else MembershipChange)
    return None if script.nodes[step["node"]].raft.propose(change) else DROPPED


def _tick(script: ScriptRunner, step: Json) -> None:
    node = script.nodes[step["node"]]
    for _ in range(node.config.election_ticks if step["op"] == "tick_election" else node.config.heartbeat_ticks):
        node.raft.tick()


def _deliver(script: ScriptRunner, step: Json) -> None:
    for member in step["to"]:
        script.deliver(member, kind=step.get("type"))
    for member in step["drop_to"]:
        script.deliver(member, drop=True, kind=step.get("type"))


def _for_nodes(handler: Callable[[ScriptRunner, int], None]) -> Callable[[ScriptRunner, Json], None]:
    def for_each(script: ScriptRunner, step: Json) -> None:
        for member in step.get("nodes") or [step["node"]]:
            handler(script, member)

    return for_each


def _set_timeout(script: ScriptRunner, step: Json) -> None:
    script.nodes[step["node"]].raft.election_timeout = step["ticks"]


def _transfer(script: ScriptRunner, step: Json) -> None:
    script.nodes[step["from"]].raft.transfer_leadership(name(step["to"]))


_SCRIPT_STEPS: Final[dict[str, Callable[[ScriptRunner, Json], Any]]] = {
    "add_nodes": ScriptRunner.add_nodes,
    "campaign": lambda script, step: script.nodes[step["node"]].raft.campaign(),
    "compact": ScriptRunner.compact,
    "deliver": _deliver,
    "forget_leader": lambda script, step: script.nodes[step["node"]].raft.forget_leader(),
    "observe": lambda script, step: None,
    "process_append_thread": _for_nodes(ScriptRunner.store_next),
    "process_apply_thread": _for_nodes(ScriptRunner.apply_next),
    "process_ready": _for_nodes(ScriptRunner.process_ready),
    "propose": _propose,
    "propose_conf_change": _propose_change,
    "report_unreachable": lambda script, step: script.nodes[step["node"]].raft.report_unreachable(name(step["peer"])),
    "send_snapshot": ScriptRunner.send_snapshot,
    "set_election_timeout": _set_timeout,
    "stabilize": lambda script, step: script.stabilize(step["nodes"] or list(script.nodes)),
    "tick_election": _tick,
    "tick_heartbeat": _tick,
    "transfer_leadership": _transfer,
}


def check_script(case: Case) -> CaseResult:
    """Check a script. Only errors and quiescent states must match; other differences are just reported."""
    script = ScriptRunner()
    before: Json = {}
    known_progress: Json = {}
    actual: list[Json] = []
    core: list[str] = []
    informational: list[str] = []
    for position, step in enumerate(case["steps"]):
        where = f"steps[{position}] {step['op']}"
        error = script.run_step(step)
        current = script.observe()
        strict = script.observe_strict()
        # The cases list only the progress that changed.
        progress = strict["progress"]
        strict["progress"] = changed_fields(known_progress, progress)
        strict["progress"].update({member: {} for member in known_progress if member not in progress})
        known_progress = progress
        observed: Json = {"expect": {"nodes": _changed_nodes(before, current), "quiet": script.quiet}, "strict": strict}
        if error:
            observed["error"] = error
        before = current
        actual.append(observed)

        # `core` has the differences that fail the case. States are binding only when the cluster is quiescent.
        destination = core if step["expect"]["quiet"] else informational
        destination += differences(f"{where}.expect", step["expect"], observed["expect"])
        core += differences(f"{where}.error", step.get("error"), error)
        informational += differences(f"{where}.strict", step["strict"], strict)
    return CaseResult(not core, "B", actual, core + [f"beyond the core: {item}" for item in informational])


def _changed_nodes(before: Json, current: Json) -> Json:
    changes = {member: changed_fields(before.get(member, {}), state) for member, state in current.items()}
    return {member: change for member, change in changes.items() if change}


# -- schedule.json ---------------------------------------------------------------


@dataclass
class LostSnapshot:
    """An undelivered snapshot, which is reported to its sender later."""

    sender: int
    receiver: str


class ScheduleRunner:
    """A cluster with synchronous stores and one message queue, run to quiescence after each step."""

    def __init__(self, case: Case) -> None:
        self.queue: deque[Message] = deque()
        self.lost: list[LostSnapshot] = []
        # The pairs of sender and receiver between which a partition drops messages.
        self.blocked: set[tuple[int, int]] = set()
        config = replace(
            decode_config(
                case["config"], pre_vote=case["config"]["pre_vote"], check_quorum=case["config"]["check_quorum"]
            ),
            step_down_on_removal=True,
            payload_bytes=payload_bytes,
        )
        self.nodes = {m: self._node(case, config, m) for m in range(1, case["nodes"] + 1)}

    def _node(self, case: Case, config: RaftConfig, member: int) -> Node:
        # The first members start as voters. The others start empty, and can be added later.
        if member > case["boot_voters"]:
            return Node(member, config, MemoryLogStore())
        voters = Membership.of(map(name, range(1, case["boot_voters"] + 1)))
        store = MemoryLogStore(Snapshot(case["boot_index"], case["boot_term"], voters))
        store.hard_state = store.hard_state._replace(term=case["boot_term"], commit=case["boot_index"])
        return Node(member, config, store)

    def run_step(self, step: Json) -> Json:
        """Run one step to quiescence, and return any output other than the node states."""
        return _SCHEDULE_STEPS[step["op"]](self, step) or {}

    def settle(self) -> None:
        """Process every `Ready` and deliver every message, until the cluster is quiescent."""
        while True:
            for node in self.nodes.values():
                while node.up and node.has_output:
                    self._process(node)
            if not self.queue:
                return
            self._deliver(self.queue.popleft())

    def _process(self, node: Node) -> None:
        ready = node.take_ready()
        node.persist(ready)
        self.queue.extend(ready.messages)
        self.queue.extend(ready.replies)
        node.apply(ready)
        node.raft.advance(ready)

    def _deliver(self, message: Message) -> None:
        source, target = number(message.source), number(message.target)
        # A member that was added but does not exist is treated as down.
        node = self.nodes.get(target)
        if node is None or not node.up or (source, target) in self.blocked:
            if message.kind == "snapshot":
                self.lost.append(LostSnapshot(source, message.target))
            return
        node.raft.step(message)
        if message.kind == "snapshot" and self.nodes[source].up:
            self.nodes[source].raft.report_snapshot(message.target, failed=False)

    def report_lost(self) -> None:
        """Report undelivered snapshots to the senders that are up."""
        for lost in self.lost:
            if self.nodes[lost.sender].up:
                self.nodes[lost.sender].raft.report_snapshot(lost.receiver, failed=True)
        self.lost.clear()

    def tick(self, member: int) -> None:
        raft = self.nodes[member].raft
        # Give each node a distinct fixed timeout, to make elections deterministic.
        raft.election_timeout = raft.config.election_ticks + member
        raft.tick()

    def observe(self) -> Json:
        return {str(member): self._observed(node) for member, node in self.nodes.items()}

    def _observed(self, node: Node) -> Json:
        if not node.up:
            return {"up": False}
        state = encode_state(node.raft)
        return {
            "up": True,
            **{field: state[field] for field in (*CORE_FIELDS, "applied")},
            "app": list(map(encode_data, node.app.payloads)),
            "reads": dict(node.reads),
        }

    @property
    def leader(self) -> int:
        """The running leader with the highest term, or 0 if there is none."""
        leaders = [(n.raft.term, m) for m, n in self.nodes.items() if n.up and n.raft.role == "leader"]
        return max(leaders)[1] if leaders else 0


def _sched_propose(schedule: ScheduleRunner, step: Json) -> Json:
    raft = schedule.nodes[step["node"]].raft
    dropped = [data for data in step["data"] if not raft.propose(data)]
    schedule.settle()
    return {"dropped": dropped}


def _sched_heartbeat(schedule: ScheduleRunner, step: Json) -> None:
    for _ in range(step["n"]):
        schedule.tick(step["node"])
        schedule.settle()


def _sched_rounds(schedule: ScheduleRunner, step: Json) -> None:
    for _ in range(step["n"]):
        for member, node in schedule.nodes.items():
            if node.up:
                schedule.tick(member)
        schedule.settle()


def _sched_partition(schedule: ScheduleRunner, step: Json) -> None:
    group_of = {member: group for group in map(tuple, step["groups"]) for member in group}
    members = list(schedule.nodes)
    # A member that is in no group forms a group of its own.
    schedule.blocked = {
        (source, other)
        for source in members
        for other in members
        if group_of.get(source, (source,)) != group_of.get(other, (other,))
    }
    schedule.settle()


def _sched_heal(schedule: ScheduleRunner, step: Json) -> None:
    schedule.blocked.clear()
    schedule.report_lost()
    schedule.settle()


def _sched_crash(schedule: ScheduleRunner, step: Json) -> None:
    schedule.nodes[step["node"]].up = False
    schedule.settle()


def _sched_restart(schedule: ScheduleRunner, step: Json) -> None:
    schedule.nodes[step["node"]].start()
    schedule.report_lost()
    schedule.settle()


def _sched_compact(schedule: ScheduleRunner, step: Json) -> None:
    node = schedule.nodes[step["node"]]
    snapshot = node.app.snapshot()
    node.raft.offer_snapshot(snapshot)
    node.store.keep_snapshot(snapshot)
    node.raft.compact(step["index"])
    node.store.compact(step["index"])
    schedule.settle()


def _sched_member(act: Callable[[Raft, Json], Any]) -> Callable[[ScheduleRunner, Json], None]:
    """Return a step handler that calls `act` on one member and then runs to quiescence."""

    def handler(schedule: ScheduleRunner, step: Json) -> None:
        act(schedule.nodes[step["node"]].raft, step)
        schedule.settle()

    return handler


_SCHEDULE_STEPS: Final[dict[str, Callable[[ScheduleRunner, Json], Json | None]]] = {
    "campaign": _sched_member(lambda raft, step: raft.campaign()),
    "compact": _sched_compact,
    "conf_change": _sched_member(lambda raft, step: raft.propose(decode_change(step["conf"]))),
    "crash": _sched_crash,
    "heal": _sched_heal,
    "heartbeat": _sched_heartbeat,
    "partition": _sched_partition,
    "propose": _sched_propose,
    "read_index": _sched_member(lambda raft, step: raft.read(step["ctx"])),
    "restart": _sched_restart,
    "rounds": _sched_rounds,
    "transfer_leader": _sched_member(lambda raft, step: raft.transfer_leadership(name(step["to"]))),
}


def check_schedule(case: Case) -> CaseResult:
    schedule = ScheduleRunner(case)
    before: Json = {}
    actual: list[Json] = []
    mismatches: list[str] = []
    for position, step in enumerate(case["steps"]):
        observed = schedule.run_step(step)
        current = schedule.observe()
        # A node that has changed in any way reports its full state.
        changed_nodes = {node_id: state for node_id, state in current.items() if before.get(node_id) != state}
        observed = {**observed, "expect": changed_nodes, "leader": schedule.leader}
        before = current
        actual.append(observed)
        expected = {key: step[key] for key in ("expect", "leader", "dropped") if key in step}
        if step.get("data") == [_FINAL_PROPOSAL]:
            expected["dropped"] = observed["dropped"]
        mismatches += differences(f"steps[{position}] {step['op']}", expected, observed)
    return CaseResult(not mismatches, "timed" if case["tier"] == "timed" else "B", actual, mismatches)
