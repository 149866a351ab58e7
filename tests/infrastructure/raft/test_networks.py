"""The contract of NetworkPort, and what ZmqNetwork adds to it. All sockets are on loopback."""

import pickle
import socket
import threading
from contextlib import ExitStack

import pytest
import zmq

from k8slab import KubernetesOrchestrator, extras
from k8slab.domain.raft import Entry, Envelope, Membership, Message, Snapshot
from k8slab.domain.raft.errors import ForeignMessage, NotCommitted, PeerUnreachable
from k8slab.errors import InputError, StateConflict
from k8slab.infrastructure import LocalNetwork, VirtualClock, ZmqNetwork
from k8slab.infrastructure.raft import codec, zmq_connection
from tests.support.orchestrator.orchestrators import pod
from tests.support.servers.processes import free_port, wait_until

SECRET, OTHER_SECRET = "correct-horse-battery", "another-secret-entirely"


def heartbeat(term, source="a", target="b"):
    return Envelope("k8slab", Message("heartbeat", source, target, term))


def eventually(condition):
    return wait_until(condition, interval=0.005)


@pytest.fixture
def join():
    """Join a network, and leave it after the test."""
    with ExitStack() as stack:

        def joined(network, member, receive=lambda envelope: None):
            connection = network.join(member, receive)
            stack.callback(connection.leave)
            return connection

        yield joined


@pytest.fixture
def ports():
    return {"a": free_port(), "b": free_port()}


@pytest.fixture(params=["local", "zmq", "zmq with a secret"])
def network(request, ports):
    if request.param == "local":
        return LocalNetwork()
    return ZmqNetwork(ports, secret=SECRET if "secret" in request.param else None)


def send_until_heard(connection, envelope, heard):
    """Resend as Raft does, because a network may drop messages."""
    eventually(lambda: connection.send(envelope) or envelope in heard)


@pytest.mark.mostly_long
def test_messages_arrive_unchanged(network, join):
    heard, sender = [], join(network, "a")
    join(network, "b", heard.append)
    entries = (Entry(4, 2, None), Entry(5, 2, {"pod": pod("web"), "rows": (1, 2)}))
    snapshot = Snapshot(3, 1, Membership.of("ab"), {"state": b"x" * 10_000})
    send_until_heard(
        sender, Envelope("lab", Message("append", "a", "b", 2, 3, 1, entries, 3, True, 1, snapshot, 7)), heard
    )


@pytest.mark.mostly_long
def test_sending_to_an_absent_member_neither_blocks_nor_raises(network, join):
    heard, sender = [], join(network, "a")
    for term in range(3000):
        sender.send(heartbeat(term))
    sender.send(heartbeat(1, target="unknown"))
    join(network, "b", heard.append)
    send_until_heard(sender, heartbeat(3000), heard)
    assert set(heard) == {heartbeat(3000)}


@pytest.mark.mostly_long
@pytest.mark.ci_cases(1)
def test_member_that_left_is_silent_and_can_join_again(network, join):
    heard_by_a, before, after = [], [], []
    a, b = join(network, "a", heard_by_a.append), join(network, "b", before.append)
    send_until_heard(a, heartbeat(1), before)
    b.leave()
    b.send(heartbeat(2, "b", "a"))
    b = join(network, "b", after.append)
    send_until_heard(a, heartbeat(3), after)
    send_until_heard(b, heartbeat(4, "b", "a"), heard_by_a)
    assert heartbeat(3) not in before
    assert set(heard_by_a) == {heartbeat(4, "b", "a")}


@pytest.mark.mostly_long
def test_joining_again_replaces_the_connection(network, join):
    heard = []
    join(network, "b", heard.append)
    old, new = join(network, "a"), join(network, "a")
    old.send(heartbeat(1))
    old.leave()
    send_until_heard(new, heartbeat(2), heard)
    assert set(heard) == {heartbeat(2)}


@pytest.mark.mostly_long
def test_rejected_message_does_not_stop_delivery(network, join):
    heard, sender = [], join(network, "a")

    def reject(envelope):
        heard.append(envelope)
        raise ForeignMessage("wrong cluster")

    join(network, "b", reject)
    send_until_heard(sender, heartbeat(1), heard)
    send_until_heard(sender, heartbeat(2), heard)


@pytest.mark.long
def test_leaving_ends_the_thread_and_frees_the_port(ports):
    threads = set(threading.enumerate())
    ZmqNetwork(ports).join("a", print).leave()
    assert set(threading.enumerate()) <= threads
    socket.create_server(("127.0.0.1", ports["a"])).close()


@pytest.mark.parametrize(
    "options",
    [
        {"addresses": {"a": "0.0.0.0:7001"}},
        {"addresses": {"a": 7001, "b": "192.0.2.1:7001"}},
        {"addresses": {"a": "[::]:7001"}},
        {"addresses": {"a": "127.0.0.1.example:7001"}},
        {"addresses": {"a": 7001}, "listen": "0.0.0.0:7001"},
    ],
)
def test_other_addresses_need_a_secret_before_any_socket_is_opened(options, monkeypatch):
    for module, name in [(zmq, "Context"), (socket, "socket"), (socket, "gethostbyname")]:
        monkeypatch.setattr(module, name, None)
    with pytest.raises(InputError, match="is not a loopback address, so the network needs secret="):
        ZmqNetwork(**options)


@pytest.mark.parametrize(
    ("addresses", "secret", "message"),
    [
        ([7001], None, "expected the address of each member"),
        ({"a": 0}, None, "address of member 'a': got 0; expected a port"),
        ({"a": "localhost"}, None, "expected a port"),
        ({"a": "tcp://user:hunter2@localhost:1"}, None, "got an address with credentials"),
        ({"a": 7001, "b": "localhost:7001"}, None, "members 'a' and 'b' both have the address 127.0.0.1:7001"),
        ({"a": 7001}, "hunter2", "at least 16 characters"),
        ({"a": 7001}, "", "at least 16 characters"),
    ],
)
def test_invalid_arguments_are_rejected_without_showing_secrets(addresses, secret, message):
    with pytest.raises(InputError, match=message) as error:
        ZmqNetwork(addresses, secret=secret)
    assert "hunter2" not in str(error.value)


def test_missing_extra_names_the_package(monkeypatch):
    monkeypatch.setattr(extras, "find_spec", lambda name: None)
    with pytest.raises(InputError, match=r"ZmqNetwork needs the extra 'raft'.*pyzmq"):
        ZmqNetwork({"a": 7001})


@pytest.mark.long
def test_join_explains_unknown_members_and_busy_ports(ports, join):
    with pytest.raises(InputError, match="unknown member 'c'"):
        ZmqNetwork(ports).join("c", print)
    join(ZmqNetwork(ports), "a")
    with pytest.raises(InputError, match=f"member 'a' cannot listen on 127.0.0.1:{ports['a']}: Address already in use"):
        ZmqNetwork(ports).join("a", print)


def problem_of(network):
    with pytest.raises(PeerUnreachable) as error:
        network.wait_for_peers(0.01)
    return str(error.value)


@pytest.mark.long
def test_unreachable_member_is_reported(ports, join, caplog, monkeypatch):
    monkeypatch.setattr(zmq_connection, "_WARN_AFTER_S", 0)
    network = ZmqNetwork(ports)
    with pytest.raises(StateConflict, match="no member has joined"):
        network.wait_for_peers()
    join(network, "a")
    expected = f"member 'a' cannot reach member 'b' at 127.0.0.1:{ports['b']}: it does not answer"
    assert expected in problem_of(network)
    eventually(lambda: expected in caplog.text)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("wrong", [OTHER_SECRET, None])
def test_member_with_the_wrong_secret_is_excluded_until_it_has_the_right_one(wrong, ports, join, caplog, monkeypatch):
    monkeypatch.setattr(zmq_connection, "_WARN_AFTER_S", 0)
    monkeypatch.setattr(zmq_connection, "_RETRY_REJECTED_S", 0.05)
    heard, right, misconfigured = [], ZmqNetwork(ports, secret=SECRET), ZmqNetwork(ports, secret=wrong)
    a, b = join(right, "a", heard.append), join(misconfigured, "b", heard.append)
    for network in (right, misconfigured):
        eventually(lambda network=network: "the same secret" in problem_of(network))
    a.send(heartbeat(1))
    b.send(heartbeat(1, "b", "a"))
    shown = caplog.text + problem_of(right) + repr(right) + repr(vars(right)) + repr(vars(a))
    assert SECRET not in shown
    b.leave()
    join(ZmqNetwork(ports, secret=f"{SECRET}\n".encode()), "b", heard.append)
    right.wait_for_peers(120)
    send_until_heard(a, heartbeat(2), heard)
    assert set(heard) == {heartbeat(2)}


@pytest.mark.long
def test_listener_checks_the_key_of_the_client(ports, join):
    heard, network, stale = [], ZmqNetwork(ports, secret=SECRET), ZmqNetwork(ports, secret=SECRET)
    stale._key = stale._key[:32] + bytes(range(32))  # The right key for the listener, but another for the client.
    join(network, "b", heard.append)
    join(stale, "a")
    eventually(lambda: "the handshake failed" in problem_of(stale))


@pytest.mark.long
def test_malformed_messages_are_dropped_with_a_warning(ports, join, caplog):
    heard, header = [], zmq_connection.WIRE_HEADER
    join(ZmqNetwork(ports), "b", heard.append)
    encoded = [codec.encode(value).encode() for value in ([1], heartbeat("1"), heartbeat(2))]
    with zmq.Context() as context, context.socket(zmq.PUSH) as sender:
        sender.connect(f"tcp://127.0.0.1:{ports['b']}")
        for frame in (b"", pickle.dumps(heartbeat(1)), header + b"{", *(header + text for text in encoded)):
            sender.send(frame)
        assert eventually(lambda: heard) == [heartbeat(2)]
    for reason in ("an unknown format", "not in k8slab's Raft format", "not a valid Raft message"):
        assert caplog.text.count(reason) == 1


@pytest.mark.long
def test_unsupported_entry_is_rejected_before_it_enters_the_log(ports):
    network = ZmqNetwork(ports)
    options = {"peers": ports, "network": network, "clock": VirtualClock()}
    with KubernetesOrchestrator("a", **options) as a, KubernetesOrchestrator("b", **options):
        network.wait_for_peers(120)
        a.consensus.conduct_election()
        eventually(lambda: a.is_leader)
        with pytest.raises(InputError, match="cannot replicate a value of type object"):
            a.append_log_entry({"value": object()})
        assert a.get_raft_state().log == []


@pytest.mark.long
def test_appended_entry_is_acknowledged_only_after_its_commit(ports, monkeypatch):
    monkeypatch.setattr("k8slab.orchestrator.facade.INTERVAL_S", 120)
    network = ZmqNetwork(ports)
    options = {"peers": ports, "network": network, "clock": VirtualClock()}
    with KubernetesOrchestrator("a", **options) as a:
        with KubernetesOrchestrator("b", **options) as b:
            network.wait_for_peers(120)
            a.consensus.conduct_election()
            eventually(lambda: a.is_leader)
            assert a.append_log_entry({"value": 1})
            assert a.get_raft_state().commit_index == a.get_raft_state().log[-1]["index"]
            assert not b.append_log_entry({"value": 2})
        monkeypatch.setattr(a._coordinator.commands, "_wait_s", 0.05)
        with pytest.raises(NotCommitted, match="cannot reach a majority"):
            a.append_log_entry({"value": 3})
