"""A NetworkPort between processes, on ZeroMQ."""

import hashlib
from collections.abc import Callable, Mapping
from typing import Final

from k8slab.domain.raft import ConnectionPort, Envelope
from k8slab.domain.raft.errors import PeerUnreachable
from k8slab.errors import InputError, StateConflict, UnknownName
from k8slab.extras import require
from k8slab.infrastructure.addresses import Address, is_loopback, parse_address
from k8slab.infrastructure.raft import codec
from k8slab.validation import check_number
lazy from k8slab.infrastructure.raft.zmq_connection import ZmqConnection

MIN_SECRET_CHARS: Final = 16
_NEW_SECRET: Final = "Generate one with `openssl rand -hex 32`, and give it to every member."
_KEY_DERIVATION_ROUNDS: Final = 100_000


class ZmqNetwork:
    """A `NetworkPort` that connects Raft members in different processes over TCP. Needs the extra ``raft``.

    Every process creates a network with the same arguments. Messages are JSON, never pickles. With a `secret`,
    connections are authenticated and encrypted with CurveZMQ. Without one, all addresses must be on loopback, where
    every user of the machine can reach them.

    Parameters
    ----------
    addresses : mapping of str to int or str
        The address of each member: a port on 127.0.0.1, or "HOST:PORT".
    secret : str or bytes, optional
        A random string of at least 16 characters that all members share. Required unless all addresses are on loopback.
    listen : int or str, optional
        The address to listen on, if it is not this member's entry in `addresses`, as in a container.

    Raises
    ------
    InputError
        If an address is invalid or used twice, or if the secret is too short or is missing.

    Notes
    -----
    Entries and snapshots may hold built-in values, NumPy arrays and k8slab's own classes. Any other value, such as a
    custom failure detector, raises `InputError` before it is logged. A member logs a warning after 5 s without a peer.

    Entries that threads pass to `append_log_entry` during one round of replication share the next round and its disk
    flush. Calls that change the cluster commit one at a time, because each call decides on the state that the previous
    call left.

    Examples
    --------
    >>> ZmqNetwork({"a": 7001, "b": 7002, "c": 7003})
    <ZmqNetwork: a at 127.0.0.1:7001, b at 127.0.0.1:7002, c at 127.0.0.1:7003; no authentication>
    """

    delivers_in_background = True
    round_trip = staticmethod(codec.round_trip)

    def __init__(
        self, addresses: Mapping[str, int | str], *, secret: str | bytes | None = None, listen: int | str | None = None
    ) -> None:
        self._addresses = _parse_addresses(addresses)
        self._listen = None if listen is None else parse_address(listen, "listen")
        for address in (*self._addresses.values(), self._listen):
            if secret is None and address is not None and not is_loopback(address.host):
                raise InputError(f"{address} is not a loopback address, so the network needs secret=. {_NEW_SECRET}")
        self._key = None if secret is None else _derive_key(secret)
        require("zmq", "raft", "ZmqNetwork")
        self._connections: dict[str, ZmqConnection] = {}

    def __repr__(self) -> str:
        members = ", ".join(f"{member} at {address}" for member, address in self._addresses.items())
        return f"<ZmqNetwork: {members}; {'no authentication' if self._key is None else 'authenticated'}>"

    def join(self, member: str, receive: Callable[[Envelope], None]) -> ConnectionPort:
        """Listen on a member's address and connect to the others. They may start later.

        Parameters
        ----------
        member : str
            The ID of the member. It replaces a member that joined this object with the same ID.
        receive : callable
            Called with each `Envelope` for the member, from one background thread.

        Returns
        -------
        ConnectionPort
            The member's connection.

        Raises
        ------
        InputError
            If the member has no address, or cannot listen on it.
        """
        if member not in self._addresses:
            raise UnknownName("member", member, self._addresses, "Add its address to ZmqNetwork.")
        if member in self._connections:
            self._connections.pop(member).leave()
        peers = {peer: address for peer, address in self._addresses.items() if peer != member}
        listen = self._listen or self._addresses[member]
        connection = self._connections[member] = ZmqConnection(member, listen, peers, self._key, receive)
        return connection

    def wait_for_peers(self, timeout_s: float = 10.0) -> None:
        """Wait until the members that joined in this process are connected to all others.

        A cluster works without this call, and with only a majority of its members. Use it to check the configuration.

        Parameters
        ----------
        timeout_s : float, default 10.0
            The maximum time to wait for each local member, in seconds.

        Raises
        ------
        PeerUnreachable
            If a member is not connected in time. The message gives its address and the cause.
        StateConflict
            If no member has joined.
        """
        check_number(timeout_s, "timeout_s", 0)
        active = [connection for connection in self._connections.values() if connection.is_open]
        if not active:
            raise StateConflict("no member has joined this network: pass it to KubernetesOrchestrator first")
        for connection in active:
            problems = connection.wait_for_peers(timeout_s)
            if problems:
                raise PeerUnreachable(f"after {timeout_s:g} s, {' '.join(problems)}")


def _parse_addresses(addresses: Mapping[str, int | str]) -> dict[str, Address]:
    if not isinstance(addresses, Mapping) or not addresses:
        raise InputError('addresses: expected the address of each member, such as {"a": 7001, "b": 7002, "c": 7003}')
    owners: dict[Address, str] = {}
    for member, value in addresses.items():
        address = parse_address(value, f"address of member {member!r}")
        if owners.setdefault(address, member) != member:
            raise InputError(f"members {owners[address]!r} and {member!r} both have the address {address}")
    return {member: address for address, member in owners.items()}


def _derive_key(secret: str | bytes) -> bytes:
    """Return 64 bytes of key material. The derivation is slow on purpose, to hinder guessing."""
    # A secret that is read from a file often ends with a line break on some machines only.
    if not isinstance(secret, str | bytes) or len(secret.strip()) < MIN_SECRET_CHARS:
        raise InputError(f"secret: expected a string of at least {MIN_SECRET_CHARS} characters. {_NEW_SECRET}")
    data = secret.encode(errors="surrogateescape") if isinstance(secret, str) else secret
    return hashlib.pbkdf2_hmac("sha512", data.strip(), b"k8slab raft 1", _KEY_DERIVATION_ROUNDS)
