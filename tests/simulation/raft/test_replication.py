"""The compiled replication model against worked examples, the Raft core and published throughput."""

from types import SimpleNamespace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab.domain.raft import RaftConfig
from k8slab.errors import InputError
from k8slab.kernels.raft import replication as kernels
from k8slab.simulation.raft.faults import MS, SECOND, ClockModel, DiskModel, NetworkModel, Request, Schedule
from k8slab.simulation.raft.replication import ReplicationSetup, log_cabin, run_replication
from k8slab.simulation.raft.world import SimulatedCluster
from tests.support.simulation.distributions import ks_p_value
from tests.support.strategies import examples


def run(writes=100, **setup):
    return run_replication(ReplicationSetup(**setup), writes=writes)


# -- worked examples -------------------------------------------------------------


@pytest.mark.long
def test_commit_takes_one_round_trip():
    """The first write also waits for the leader's probe, until the followers acknowledge its initial entry."""
    done = run(delay=(1.0, 1.0))
    assert done.latency.tolist() == [4.0] + [2.0] * 99
    assert done.answered_at.tolist() == [4.0 + 2.0 * n for n in range(100)]
    assert done.throughput == pytest.approx(500.0)


@pytest.mark.long
def test_parallel_write_counts_disk_latency_once():
    at_once = run(delay=(1.0, 1.0), disk=(3.0, 3.0))
    one_after_the_other = run(delay=(1.0, 1.0), disk=(3.0, 3.0), parallel_write=False)
    assert at_once.quantile(0.5) == pytest.approx(5.0)
    assert one_after_the_other.quantile(0.5) == pytest.approx(8.0)


@pytest.mark.long
def test_single_member_latency_is_disk_latency():
    assert run(members=1, disk=(3.0, 3.0)).latency[1:].tolist() == [3.0] * 99


@pytest.mark.long
def test_writes_are_batched_while_disk_is_busy():
    """The first of ten writes finds the disk idle and the other nine form a batch, so ten writes take two syncs."""
    alone, together = (run(members=1, clients=clients, disk=(1.0, 1.0), writes=1000) for clients in (1, 10))
    assert together.throughput == pytest.approx(5 * alone.throughput, rel=0.02)


@pytest.mark.long
def test_latency_includes_client_delay_and_cpu_time():
    done = run(delay=(1.0, 1.0), client_delay=0.5, request_cpu=0.25, message_cpu=0.125)
    # The client's round trip, the request, the first append, the round trip to a follower, its response, and the two
    # commit notifications that precede the reply.
    assert done.quantile(0.5) == pytest.approx(1.0 + 0.25 + 0.125 + 2.0 + 0.125 + 2 * 0.125)


# -- against the Raft core -------------------------------------------------------


class KnownLeaderCluster(SimulatedCluster):
    """A simulated cluster whose clients always know the leader, as in the compiled model."""

    def _send_request(self, client, serial):
        client.server = self.leader
        super()._send_request(client, serial)


def core_latencies(seeds, setup, each=60):
    """Yield the steady-state write latencies of the Raft core, in ms."""
    names = tuple(f"n{number}" for number in range(setup.members))
    network = NetworkModel(tuple(round(ms * MS) for ms in setup.delay), setup.loss)
    disk = DiskModel(tuple(round(ms * MS) for ms in setup.disk))
    requests = tuple(
        Request(SECOND, client, "put", f"key-{client}", number)
        for client in range(setup.clients)
        for number in range(each)
    )
    for seed in seeds:
        clocks = ClockModel(tick_ns=round(setup.heartbeat * MS))
        schedule = Schedule(names, seed, network, disk, clocks, requests)
        world = KnownLeaderCluster(
            schedule, RaftConfig(election_ticks=25, check_quorum=True, pre_vote=True), check_invariants=False
        )
        world.run_until(4 * SECOND)
        answers = [operation for operation in world.history if operation.returned is not None]
        yield from ((one.returned - one.invoked) / MS for one in answers[len(answers) // 2 :: 7])


SETUPS = {
    "plain": ReplicationSetup(),
    "disk": ReplicationSetup(disk=(1.0, 6.0), clients=4),
    "five": ReplicationSetup(members=5, clients=8, disk=(0.0, 2.0), delay=(2.0, 9.0)),
    "loss": ReplicationSetup(clients=3, loss=0.1),
    "ten": ReplicationSetup(clients=10, delay=(0.5, 1.5), disk=(1.0, 2.0)),
}


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("name", [pytest.param(name, marks=[pytest.mark.long] * (name != "loss")) for name in SETUPS])
def test_compiled_model_matches_core_distribution(name):
    """Two-sample Kolmogorov-Smirnov over writes far enough apart to be independent."""
    setup = SETUPS[name]
    slow = list(core_latencies(range(60 // setup.clients + 5), setup))
    fast = np.concatenate([run_replication(setup, writes=2000, seed=seed).latency[100::7] for seed in range(20)])
    assert ks_p_value(slow, fast) > 0.01
    # The test is sensitive enough to reject a 10% difference.
    assert ks_p_value(slow, fast * 1.1) < 0.01


# -- the thesis' figure (ch. 10) ---------------------------------------------------

# Thousand writes a second with 1 to 5 servers, by client threads.
MEASURED = {1: (1.5, 1.05, 1.07, 1.03, 1.02), 100: (29.5, 21.0, 19.6, 16.7, 14.6)}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("clients", MEASURED)
def test_throughput_matches_thesis_measurements(clients):
    for members, published in enumerate(MEASURED[clients], 1):
        assert log_cabin(members, clients).throughput / 1000 == pytest.approx(published, rel=0.1)


@pytest.mark.long
def test_model_overestimates_throughput_of_ten_threads():
    """A known gap: the model agrees with the core (setup "ten"), but constant costs do not explain the measurement.

    A measured write takes twice as long with ten threads as with one (2.1 and 1.0 ms), and 1.7 times as long on one
    server. Waiting for the previous disk write and round explains half of that. Allowing one append in flight per
    follower changes nothing. A disk cost of 0.02 ms per KiB matches one server, but lowers the throughput of 100
    threads by 20%.
    """
    for members, published in enumerate((8.3, 4.8, 5.2, 4.8, 4.8), 1):
        assert 1.1 < log_cabin(members, 10).throughput / 1000 / published < 1.45


@pytest.mark.long
def test_latency_matches_thesis_measurements():
    assert log_cabin(1, 1).mean == pytest.approx(0.7, abs=0.05)
    for members in (2, 3, 4, 5):
        assert log_cabin(members, 1).mean == pytest.approx(1.0, abs=0.05)


@pytest.mark.long
def test_scaling_trends_match_thesis_figure():
    one = [log_cabin(members, 1).throughput for members in (2, 3, 4, 5)]
    assert max(one) < 1.05 * min(one)
    assert 1 - log_cabin(5, 100).throughput / log_cabin(3, 100).throughput == pytest.approx(0.25, abs=0.07)
    saved = log_cabin(3, 1, parallel_write=False).mean - log_cabin(3, 1).mean
    assert saved == pytest.approx(0.25, abs=0.05)  # one durable write of 1 KiB


# -- properties --------------------------------------------------------------------


@pytest.mark.long
@given(
    seed=st.integers(0, 2**63),
    members=st.integers(1, 7),
    clients=st.integers(1, 20),
    loss=st.sampled_from([0.0, 0.1, 0.5]),
    disk=st.sampled_from([(0.1, 0.1), (0.0, 4.0)]),
    max_inflight=st.sampled_from([1, 2, 256]),
    parallel_write=st.booleans(),
)
@settings(max_examples=examples(40))
def test_runs_are_deterministic_and_answer_in_order(seed, clients, **parts):
    setup = ReplicationSetup(clients=clients, **parts)
    one, other = (run_replication(setup, writes=200, seed=seed) for _ in range(2))
    assert one.latency.tolist() == other.latency.tolist()
    assert len(one.latency) == 200
    assert (np.diff(one.answered_at) >= 0).all()
    # A write takes at least one disk write, plus a round trip if there are followers.
    least = setup.disk[0] if setup.members == 1 else 2 * setup.delay[0] + setup.disk[0]
    assert (one.latency >= least - 1e-9).all()
    # Closed loop: no more in flight than there are clients.
    begun = one.answered_at - one.latency
    assert all((begun <= at).sum() - (one.answered_at <= at).sum() <= clients for at in one.answered_at[::20] - 1e-9)


@pytest.mark.long
def test_run_stops_at_horizon():
    done = run_replication(ReplicationSetup(), writes=1000, horizon=100.0)
    assert 5 < len(done.latency) < 60
    assert done.answered_at[-1] <= 100.0


@pytest.mark.long
def test_frame_has_one_row_per_write():
    frame = run(writes=7).to_frame()
    assert list(frame) == ["write", "latency_ms", "answered_ms"]
    assert frame["write"].tolist() == list(range(7))


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        ({"members": 0}, "1 to 63"),
        ({"clients": 0}, "1 to 1000"),
        ({"delay": (5.0, 1.0)}, "low <= high"),
        ({"disk": (0.0, float("inf"))}, "both finite"),
        ({"request_cpu": -1.0}, "request_cpu=-1.0"),
        ({"loss": 1.0}, "probability below 1"),
        ({"max_inflight": 0}, "1 to 1000"),
        ({"members": 1}, "writes would take no time"),
    ],
)
def test_invalid_setup_is_rejected(wrong, words):
    with pytest.raises(InputError, match=words):
        ReplicationSetup(**wrong)


def test_fewer_than_two_writes_are_rejected():
    with pytest.raises(InputError, match="expected at least 2"):
        run(writes=1, disk=(1.0, 1.0))


@pytest.mark.parametrize(("hint", "next_index"), [(4, 5), (0, 3), (20, 9)])
def test_probe_goes_back_to_the_hint_but_not_below_the_match(hint, next_index, monkeypatch):
    monkeypatch.setattr(kernels, "_send_append", lambda *_: None)
    follower = SimpleNamespace(state=kernels.PROBE, match=2, next=10, paused=True, sent_commit=0)
    kernels._handle_rejection.py_func(None, SimpleNamespace(members=[None, follower]), 1, 9, hint)
    assert (follower.next, follower.paused) == (next_index, False)
