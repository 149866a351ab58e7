"""One member's ZeroMQ sockets: a PULL socket that listens, and a PUSH socket to each peer.

A message is `WIRE_HEADER`, followed by its `Envelope` in the format of `codec`. Sending never blocks: a message for a
peer that is down or slow is dropped, and Raft sends it again.

With a key, all members have the same two CurveZMQ key pairs, one to listen and one to connect. The listener accepts
only that client key, through ZeroMQ's authentication protocol (ZAP, RFC 27).
"""

import hmac
import logging
import socket
import threading
from collections.abc import Callable, Mapping
from time import monotonic
from typing import Final, NamedTuple, get_args

lazy import zmq
lazy from zmq.utils import z85
lazy from zmq.utils.monitor import recv_monitor_message

from k8slab.domain.raft import Entry, Envelope, Message, Snapshot
from k8slab.domain.raft.errors import MemberStopped
from k8slab.domain.raft.messages import Kind
from k8slab.errors import InputError
from k8slab.infrastructure.addresses import Address
from k8slab.infrastructure.raft import codec

type Socket = zmq.Socket[bytes]

_LOG: Final = logging.getLogger("k8slab")

WIRE_HEADER: Final = b"k8slab-raft/2\n"
MAX_MESSAGE_BYTES: Final = 2**30
_POLL_MS: Final = 100
_RETRY_REJECTED_S: Final = 1.0
# Members rarely start at the same moment, so a shorter outage is not worth a warning.
_WARN_AFTER_S: Final = 5.0
_DEAD_PEER_MS: Final = 10_000
_MAX_DISTINCT_WARNINGS: Final = 100
_NO_ANSWER: Final = "it does not answer. Check that it is running and that the address is right."
_REJECTED: Final = "the handshake failed. Check that it is a Raft member and that all members have the same secret."


def _handshake_failures() -> int:
    """Return the mask of the monitor events for a failed handshake."""
    return zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL | zmq.EVENT_HANDSHAKE_FAILED_AUTH


class _KeyPair(NamedTuple):
    """CurveZMQ keys in the Z85 encoding."""

    public: bytes
    private: bytes

    @classmethod
    def of(cls, material: bytes) -> _KeyPair:
        private = z85.encode(material)
        return cls(zmq.curve_public(private), private)

    def __repr__(self) -> str:
        return "<key pair>"


class _Keys(NamedTuple):
    server: _KeyPair
    client: _KeyPair


class _Peer:
    """The socket to one other member. `problem` says why it is not connected, and is "" while it is."""

    def __init__(self, context: zmq.Context[Socket], address: Address, keys: _Keys | None) -> None:
        self.address, self.problem = address, _NO_ANSWER
        self.down_since_s, self.reported = monotonic(), ""
        self._context, self._keys = context, keys
        self.connect()

    def connect(self) -> None:
        self.retry_at_s: float | None = None
        self.socket = self._context.socket(zmq.PUSH)
        self.socket.immediate = True  # Queue nothing while the peer is down.
        self.socket.ipv6 = ":" in self.address.host
        # Without these limits, a peer whose machine lost power would hold its connection for many minutes.
        self.socket.tcp_maxrt = self.socket.connect_timeout = _DEAD_PEER_MS
        if self._keys is not None:
            self.socket.curve_serverkey = self._keys.server.public
            self.socket.curve_publickey, self.socket.curve_secretkey = self._keys.client
        events = zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED | _handshake_failures()
        # The default address contains a file descriptor, which the next socket may reuse before it is released.
        self.monitor = self.socket.get_monitor_socket(events, f"inproc://monitor-{self.address}-{monotonic()}")
        self.socket.connect(f"tcp://{self.address}")

    def read_event(self) -> None:
        event = recv_monitor_message(self.monitor)["event"]
        if event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
            self.problem, self.reported, self.retry_at_s = "", "", None
        elif event & _handshake_failures():
            # ZeroMQ does not reconnect after a protocol error, but the peer may come back with the right secret.
            self.problem = _REJECTED
            self.retry_at_s = self.retry_at_s or monotonic() + _RETRY_REJECTED_S
        elif not self.problem:
            self.problem, self.down_since_s = _NO_ANSWER, monotonic()

    def close(self) -> None:
        self.socket.disable_monitor()
        self.monitor.close()
        self.socket.close()


class ZmqConnection:
    """A `ConnectionPort`. One thread receives messages and watches the peers; any thread may send."""

    def __init__(
        self,
        member: str,
        listen: Address,
        peers: Mapping[str, Address],
        key: bytes | None,
        receive: Callable[[Envelope], None],
    ) -> None:
        self.is_open = True
        self._member, self._receive = member, receive
        self._keys = None if key is None else _Keys(_KeyPair.of(key[:32]), _KeyPair.of(key[32:]))
        self._warned: set[str] = set()
        # Guards the peers, whose sockets are not thread-safe.
        self._changed = threading.Condition()
        self._context: zmq.Context[Socket] = zmq.Context()
        self._context.linger = 0
        try:
            # The authenticator must exist before the listener does.
            self._authenticator = self._context.socket(zmq.REP)
            self._authenticator.bind("inproc://zeromq.zap.01")
            self._inbox = self._context.socket(zmq.PULL)
            self._bind(listen)
            self._peers = {name: _Peer(self._context, address, self._keys) for name, address in peers.items()}
        except BaseException:
            self._context.destroy()
            raise
        self._thread = threading.Thread(target=self._run, name="k8slab-raft-network", daemon=True)
        self._thread.start()

    def _bind(self, address: Address) -> None:
        inbox = self._inbox
        inbox.maxmsgsize = MAX_MESSAGE_BYTES
        inbox.tcp_keepalive = 1
        inbox.ipv6 = ":" in address.host
        if self._keys is not None:
            inbox.curve_server = True
            inbox.curve_secretkey = self._keys.server.private
            inbox.zap_domain = b"k8slab"
        try:
            # ZeroMQ resolves host names only when it connects.
            resolved = address if inbox.ipv6 else Address(socket.gethostbyname(address.host), address.port)
            inbox.bind(f"tcp://{resolved}")
        except (zmq.ZMQError, OSError) as error:
            cause = zmq.strerror(error.errno or 0) if isinstance(error, zmq.ZMQError) else error.strerror
            raise InputError(
                f"member {self._member!r} cannot listen on {address}: {cause}. Check that the address is this "
                "machine's and that the member is not already running."
            ) from None

    def send(self, envelope: Envelope) -> None:
        """Queue a message, or drop it if its recipient is not connected."""
        target = envelope.message.target
        peer = self._peers.get(target)
        if peer is None:
            self._warn_once(f"member {self._member!r} has no address for member {target!r}. Add it to ZmqNetwork.")
            return
        if peer.problem:
            return
        if envelope.message.snapshot is None:
            self._send_to(peer, envelope)
        else:  # Encoding takes long, and the caller holds the member's lock.
            threading.Thread(target=self._send_to, args=(peer, envelope), daemon=True).start()

    def _send_to(self, peer: _Peer, envelope: Envelope) -> None:
        frame = WIRE_HEADER + codec.encode(envelope).encode("ascii")
        if len(frame) > MAX_MESSAGE_BYTES:
            self._warn_once(f"member {self._member!r} cannot send a {envelope.message.kind} message of over 1 GiB")
            return
        with self._changed:
            try:
                if self.is_open:
                    peer.socket.send(frame, zmq.DONTWAIT)
            except zmq.Again:
                return

    def leave(self) -> None:
        """Close the sockets and release the port."""
        with self._changed:
            self.is_open = False
        if threading.current_thread() is not self._thread:
            self._thread.join()

    def wait_for_peers(self, timeout_s: float) -> list[str]:
        """Wait until all peers are connected. Return a sentence about each one that is not."""
        with self._changed:
            self._changed.wait_for(lambda: not any(peer.problem for peer in self._peers.values()), timeout_s)
            return [self._describe(name, peer) for name, peer in self._peers.items() if peer.problem]

    def _describe(self, name: str, peer: _Peer) -> str:
        return f"member {self._member!r} cannot reach member {name!r} at {peer.address}: {peer.problem}"

    def _run(self) -> None:
        try:
            while self.is_open:
                self._poll()
        finally:
            with self._changed:
                self.is_open = False
                for peer in self._peers.values():
                    peer.close()
                self._context.destroy()

    def _poll(self) -> None:
        sockets = [self._inbox, self._authenticator, *(peer.monitor for peer in self._peers.values())]
        readable = dict(zmq.zmq_poll([(one, zmq.POLLIN) for one in sockets], _POLL_MS))
        if self._authenticator in readable:
            self._authenticate()
        for name, peer in self._peers.items():
            if peer.problem or peer.monitor in readable:
                self._watch(name, peer, has_event=peer.monitor in readable)
        if self._inbox in readable and self.is_open:
            self._deliver(self._inbox.recv())

    def _authenticate(self) -> None:
        version, request, _domain, _address, _identity, mechanism, *credentials = self._authenticator.recv_multipart()
        accepted = (
            self._keys is not None
            and mechanism == b"CURVE"
            and hmac.compare_digest(credentials[0], z85.decode(self._keys.client.public))
        )
        self._authenticator.send_multipart([version, request, b"200" if accepted else b"400", b"", b"", b""])

    def _watch(self, name: str, peer: _Peer, *, has_event: bool) -> None:
        with self._changed:
            if has_event:
                peer.read_event()
                self._changed.notify_all()
            elif peer.retry_at_s is not None and monotonic() >= peer.retry_at_s:
                peer.close()
                peer.connect()
        if peer.problem != peer.reported and monotonic() - peer.down_since_s >= _WARN_AFTER_S:
            peer.reported = peer.problem
            _LOG.warning("%s", self._describe(name, peer))

    def _deliver(self, frame: bytes) -> None:
        try:
            self._receive(_parse(frame))
        except MemberStopped:
            return  # The member has logged the reason.
        except Exception as failure:
            self._warn_once(f"member {self._member!r} dropped a message: {failure}")

    def _warn_once(self, text: str) -> None:
        if text not in self._warned and len(self._warned) < _MAX_DISTINCT_WARNINGS:
            self._warned.add(text)
            _LOG.warning("%s", text)


def _parse(frame: bytes) -> Envelope:
    """Decode a message, and check the types that the core relies on before it changes any state."""
    if not frame.startswith(WIRE_HEADER):
        raise InputError("it has an unknown format. Check that all members run the same version of k8slab.")
    envelope = codec.decode(frame[len(WIRE_HEADER) :])
    if not (isinstance(envelope, Envelope) and isinstance(envelope.message, Message) and _is_valid(envelope.message)):
        raise InputError("it is not a valid Raft message")
    return envelope


def _is_valid(message: Message) -> bool:
    if not isinstance(message.entries, tuple) or not all(isinstance(entry, Entry) for entry in message.entries):
        return False
    if message.snapshot is not None and not isinstance(message.snapshot, Snapshot):
        return False
    numbers = [message.term, message.index, message.log_term, message.commit, message.hint]
    for entry in message.entries:
        numbers += entry.index, entry.term
    return (
        message.kind in get_args(Kind)
        and isinstance(message.source, str)
        and all(type(number) is int and 0 <= number < 2**63 for number in numbers)
    )
