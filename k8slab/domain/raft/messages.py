"""Immutable values that members exchange with each other and with their drivers.

Message kinds and fields follow etcd-raft. They are named tuples because those cost a third as much to create as
frozen dataclasses, and one commit in a three-member cluster creates eight messages. A field named `index`
shadows `tuple.index`, which is unused; that is the reason for the `type: ignore` comments.
"""

from typing import Any, Final, Literal, NamedTuple

from k8slab.domain.raft.membership import Membership
from k8slab.domain.raft.quorum import MemberId

Kind = Literal[
    "append",
    "append_resp",
    "heartbeat",
    "heartbeat_resp",
    "pre_vote",
    "pre_vote_resp",
    "propose",
    "read_index",
    "read_index_resp",
    "snapshot",
    "timeout_now",
    "transfer_leader",
    "vote",
    "vote_resp",
]
VoteKind = Literal["vote", "pre_vote"]
RESPONSES: Final = frozenset({"append_resp", "heartbeat_resp", "pre_vote_resp", "vote_resp", "read_index_resp"})
RESPONSE_OF: Final[dict[VoteKind, Kind]] = {"vote": "vote_resp", "pre_vote": "pre_vote_resp"}

NO_MEMBER: Final[MemberId] = ""
# Context of a vote request during a leadership transfer. It overrides leader stickiness (thesis §4.2.3).
TRANSFER: Final = "CampaignTransfer"


class Entry(NamedTuple):
    """A log entry. Indices start at 1. `data` is a `MembershipChange`, None (no-op) or an application payload."""

    index: int  # type: ignore[assignment]
    term: int
    data: Any = None


class Snapshot(NamedTuple):
    """The application state (`data`) and the membership after applying the entry (`index`, `term`)."""

    index: int  # type: ignore[assignment]
    term: int
    membership: Membership
    data: Any = None


class Message(NamedTuple):
    """A Raft message. The meaning of the fields depends on `kind`; unused fields keep their defaults.

    Attributes
    ----------
    kind : str
        "append", "heartbeat", "vote", "pre_vote" or "read_index", each with a response such as "append_resp";
        "snapshot", "propose", "transfer_leader" or "timeout_now"; or any other name, for `Raft.send`.
    source, target : str
        The sender and the recipient. The source of "transfer_leader" is the member that should become leader.
    term : int
        The sender's term, or 0 for a message that belongs to no term.
    index, log_term : int
        In "append", the entry that `entries` follow. In its response, the follower's last matching entry, or the
        rejected index. In a vote request, the candidate's last entry. In "read_index_resp", the index to wait for.
    entries : tuple of Entry
        The entries to append. For "propose", the leader assigns their index and term.
    commit : int
        The leader's commit index. In a heartbeat, it is capped at the follower's match index.
    reject : bool
        Whether a response refuses the request.
    hint : int
        With `log_term`, the last entry that may match after a rejected "append".
    snapshot : Snapshot or None
        The snapshot to install.
    context : object
        The number of the leader's latest read in a heartbeat and its response, the ID of a read request, a mark that
        lets a vote request override leader stickiness, or the content of a variant's message.
    """

    kind: Kind | str
    source: MemberId = NO_MEMBER
    target: MemberId = NO_MEMBER
    term: int = 0
    index: int = 0  # type: ignore[assignment]
    log_term: int = 0
    entries: tuple[Entry, ...] = ()
    commit: int = 0
    reject: bool = False
    hint: int = 0
    snapshot: Snapshot | None = None
    context: Any = None


class HardState(NamedTuple):
    """The state that must survive a restart. Losing `commit` is safe, because the leader sends it again."""

    term: int = 0
    vote: MemberId = NO_MEMBER
    commit: int = 0


class ReadState(NamedTuple):
    """A read that can be served once the state machine has applied `index`."""

    index: int  # type: ignore[assignment]
    context: Any


class StoreToken(NamedTuple):
    """The term, last entry and snapshot index of a `Ready`, which `Raft.stored` marks as durable."""

    term: int
    index: int  # type: ignore[assignment]
    log_term: int
    snapshot: int


class Ready(NamedTuple):
    """A batch of work for the driver of the core.

    1. Persist `hard_state`, `snapshot` and `entries`: term and vote first, the commit index last. The first entry
       truncates the stored log from its index on. If `must_sync` is False, at most the commit index changed.
    2. Send `messages` at any time, even during step 1. Send `replies` only after step 1, because they acknowledge
       durable state.
    3. Install `snapshot`, then apply `committed` in order, passing each `MembershipChange` to `Raft.apply_change`.
       Serve each of `reads` once its index is applied.
    4. Call `Raft.advance`. With asynchronous storage, call `Raft.stored` after step 1 and `Raft.applied` after step 3.

    `own` (the self-addressed responses) and `token` are for `Raft.stored`. Drivers do not use them.
    """

    hard_state: HardState | None
    must_sync: bool
    snapshot: Snapshot | None
    entries: tuple[Entry, ...]
    messages: tuple[Message, ...]
    replies: tuple[Message, ...]
    committed: tuple[Entry, ...]
    reads: tuple[ReadState, ...]
    own: tuple[Message, ...]
    token: StoreToken
