"""The Raft consensus algorithm as a pure state machine, modeled on etcd-raft.

`Raft` performs no I/O and reads no clock. A driver feeds it ticks, messages and proposals, takes the resulting
work from `Raft.ready`, and acknowledges that work with `Raft.advance`. `RaftNode` is such a driver: it connects
the core to a log store, a transport and a state machine. A *member* is a server in the Raft paper and a node
in etcd-raft.

Invariants
----------
The core maintains the safety properties of the Raft paper (figure 3):

- Election Safety: at most one leader is elected in a term.
- Leader Append-Only: a leader never overwrites or deletes entries of its log.
- Log Matching: if two logs have an entry with the same index and term, they are identical up to that entry.
- Leader Completeness: a committed entry is in the log of every leader of a later term.
- State Machine Safety: no two members apply different entries at the same index.

Within one member:

- The term never decreases, and the member votes for at most one candidate per term.
- `applied <= committed <= last_index`. The commit and applied indices decrease only across a restart.
- A vote or an appended entry counts toward a quorum only when it is durable, including the member's own.
- A membership change takes effect when its entry is applied, as in etcd-raft. With `validate_changes`, at most
  one change is pending.
- Behavior is deterministic. The election timeout, the only random value, depends on the seed and the member ID.

These hold only if the driver follows the order that `Ready` describes: it persists state before it sends
`Ready.replies`, and it applies committed entries in order, exactly once. `k8slab.simulation.raft.invariants`
checks the safety properties after every simulated event.

References
----------
"Raft §n" cites Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014). "Thesis §n"
cites Ongaro, "Consensus: Bridging Theory and Practice" (2014). Where they leave a choice, the core follows
etcd-raft.
"""

from k8slab.domain.raft.config import RaftConfig
from k8slab.domain.raft.core import Raft
from k8slab.domain.raft.log import Log
from k8slab.domain.raft.membership import Change, Membership, MembershipChange
from k8slab.domain.raft.messages import Entry, HardState, Message, ReadState, Ready, Snapshot
from k8slab.domain.raft.node import ConnectionPort, Envelope, NetworkPort, RaftNode, StateMachinePort, TransportPort
from k8slab.domain.raft.store import LogStorePort, MemoryLogStore

__all__ = [
    "Change",
    "ConnectionPort",
    "Entry",
    "Envelope",
    "HardState",
    "Log",
    "LogStorePort",
    "Membership",
    "MembershipChange",
    "MemoryLogStore",
    "Message",
    "NetworkPort",
    "Raft",
    "RaftConfig",
    "RaftNode",
    "ReadState",
    "Ready",
    "Snapshot",
    "StateMachinePort",
    "TransportPort",
]
