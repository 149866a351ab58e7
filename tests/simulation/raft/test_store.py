"""The control plane's store in simulations: commit latency, leader loss, and their effect on controllers."""

import heapq
from itertools import pairwise

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from k8slab import raft
from k8slab.domain.cluster.columns import NEVER
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.runtime.scenario import build_scenario
from k8slab.simulation import Store
from k8slab.simulation.health.node_failures import ListedFailures
from k8slab.simulation.raft.store import StoreRun, commit_latencies
from tests.support.raft.store_runs import simulation, stored_run
from tests.support.simulation.distributions import ks_p_value
from tests.support.strategies import at_least, examples

MS, SECOND = 1_000_000, 1_000_000_000


def store_run(store, until_ns=3600 * SECOND, seed=0):
    return StoreRun(store, until_ns, np.random.default_rng(seed), np.random.default_rng(seed + 1))


# -- latencies -----------------------------------------------------------------------


def naive_latency(store, up, rng):
    """Return the time at which a majority has stored one write."""
    has = []
    disks = rng.uniform(*store.ns_range("fsync"), (1, up))[0]
    there = rng.uniform(*store.ns_range("network"), (1, up - 1))[0]
    back = rng.uniform(*store.ns_range("network"), (1, up - 1))[0]
    for member in range(up):
        heapq.heappush(has, disks[member] + (there[member - 1] + back[member - 1] if member else 0))
    return int([heapq.heappop(has) for _ in range(store.majority)][-1])


@given(st.sampled_from([1, 3, 5, 7]), st.data(), st.integers(0, 2**32))
@settings(max_examples=examples(40), deadline=None)
def test_commit_latency_is_time_until_majority_has_stored(members, data, seed):
    store = Store(members=members, fsync=("1ms", "7ms"), network=("1ms", "3ms"))
    up = data.draw(st.integers(store.majority, members))
    fast = commit_latencies(store, up, 1, np.random.default_rng(seed))
    assert fast.tolist() == [naive_latency(store, up, np.random.default_rng(seed))]


@pytest.mark.long
@pytest.mark.parametrize("members", [3, 5])
def test_latencies_match_raft_core(members):
    """The lab's leader sends an entry while it syncs, and commits when a majority has responded."""
    network, disk = raft.NetworkModel((1 * MS, 3 * MS)), raft.DiskModel(sync_ns=(2 * MS, 6 * MS))
    writes = [
        raft.Request(at_ns=(2000 + 50 * number) * MS, client=1, kind="put", key="x", value=number)
        for number in range(600)
    ]
    lab = raft.RaftLab(members, seed=5, network=network, disk=disk, clocks=raft.ClockModel(drift=0.0))
    run = lab.run(*writes, until_ns=33 * SECOND)
    assert run.violation is None
    answered = run.commit_latency()
    measured = answered[answered["client"] == 1]["latency_ns"] / MS
    store = Store(members=members, fsync=("2ms", "6ms"), network=("1ms", "3ms"))
    drawn = commit_latencies(store, members, 4000, np.random.default_rng(1)) / MS
    assert len(measured) > 400
    assert ks_p_value(measured, drawn) > 0.001, (np.mean(measured), drawn.mean())


# -- leaders -------------------------------------------------------------------------


@pytest.mark.long
def test_leader_loss_lasts_one_election_and_quorum_loss_until_recovery():
    store = Store(losses=[{"at": "10m", "duration": "5m"}, {"at": "30m", "duration": "5m", "members": 2}])
    run = store_run(store)
    first, second = run.leaderless
    assert (first.start_ns, first.cause) == (600 * SECOND, "leader lost")
    assert 0.5 * SECOND < first.end_ns - first.start_ns < 10 * SECOND
    assert (second.start_ns, second.cause) == (1800 * SECOND, "quorum lost")
    assert 300 * SECOND < second.end_ns - second.start_ns < 310 * SECOND
    assert [up for _, up in run.up] == [3, 2, 3, 2, 1, 2, 3]


def test_permanent_loss_of_only_member_blocks_all_commits():
    run = store_run(Store(members=1, losses=[{"at": "10m", "duration": "9999d"}]), until_ns=600 * SECOND + 1)
    assert [(one.start_ns, one.end_ns > 10**17) for one in run.leaderless] == [(600 * SECOND, True)]
    assert run.commit_ns(599 * SECOND)[0] < 600 * SECOND
    assert run.commit_ns(600 * SECOND)[0] > 10**17


@pytest.mark.long
@given(st.sampled_from([1, 3, 5]), st.floats(20, 2000), st.floats(5, 500), st.integers(0, 2**32))
@settings(max_examples=at_least(30), deadline=None)
def test_leaderless_intervals_cover_quorum_loss_and_block_commits(members, mtbf, repair, seed):
    store = Store(members=members, mtbf=f"{mtbf}s", repair=f"{repair}s")
    run = store_run(store, seed=seed)
    for one, following in pairwise(run.leaderless):
        assert one.start_ns < one.end_ns < following.start_ns
    for (at_ns, up), (until_ns, _) in pairwise([*run.up, (NEVER, 0)]):
        assert 0 <= up <= members
        if up < store.majority and until_ns < NEVER:
            covers = [one for one in run.leaderless if one.start_ns <= at_ns and one.end_ns >= until_ns]
            assert covers, f"there was a leader with {up} of {members} members"
    for at_ns in np.random.default_rng(seed).integers(0, 3600 * SECOND, 50).tolist():
        done_ns, again = run.commit_ns(at_ns)
        assert done_ns > at_ns
        begun_in = [one for one in run.leaderless if one.start_ns <= done_ns < one.end_ns]
        assert done_ns >= NEVER or not begun_in, "committed without a leader"
        assert again <= len(run.leaderless)


@pytest.mark.long
def test_random_leader_losses_match_mtbf():
    store = Store(members=3, mtbf="1h", repair="1m")
    run = store_run(store, until_ns=2000 * 3600 * SECOND, seed=7)
    # Each member fails once per 61 minutes, and a third of the failures hit the leader.
    losses = len(run.leaderless)
    assert losses == pytest.approx(2000 * 60 / 61, rel=0.08)


# -- effect on the cluster ------------------------------------------------------------


@pytest.mark.long
def test_pods_are_bound_when_binding_is_committed():
    run = simulation(Store(fsync="4ms", network="1ms"), start_ready=False).run("10m")
    pods = run.frames.pods
    assert (pods["pending_s"] > 0).all()
    # A controller batches the work that arrives during a commit, so a pod waits for at most two commits.
    assert pods["pending_s"].max() <= 0.012 + 1e-9
    commits = run.frames.commits
    assert set(commits["controller"]) == {"scheduler", "workloads"}
    assert commits["latency_ms"].tolist() == [6.0] * len(commits)
    assert run.metrics["leaderless"] == (0.0, "s")


@pytest.mark.long
def test_bindings_wait_until_leader_is_elected():
    run = stored_run()
    (gap,) = run.frames.leaderless.itertuples()
    assert (gap.start_ns, gap.cause) == (120 * SECOND, "quorum lost")
    assert 60 < gap.lasted_s < 70
    commits = run.frames.commits
    inside = (commits["committed_ns"] > gap.start_ns) & (commits["committed_ns"] < gap.end_ns)
    assert not inside.any()
    pods = run.frames.pods
    came = pods[(pods["arrived_s"] * SECOND > gap.start_ns) & (pods["arrived_s"] * SECOND < gap.end_ns)]
    assert len(came) >= 2
    assert (came["bound_s"] * SECOND >= gap.end_ns).all()
    assert run.metrics["commit_latency_p99"][0] > 1000
    assert run.metrics["leader_losses"] == (1, "count")
    assert f"{run.metrics['commit_latency_p50'][0]:,.1f}\u00a0ms" in run._repr_html_()
    again = stored_run()
    for name in run.frames:
        assert run.frames[name].equals(again.frames[name]), name


@pytest.mark.long
def test_healing_waits_for_a_leader():
    fault = [ListedFailures(events=[{"at": "100s", "duration": "20m", "node": "node-0"}])]
    plain = simulation(Store(), faults=fault).run("20m")
    held_up = simulation(Store(losses=[{"at": "2m", "duration": "10m", "members": 2}]), faults=fault).run("20m")

    def first_eviction(run):
        healing = run.frames.healing
        return healing[healing["action"].isin(["evict", "delete"])]["time_ns"].min() / SECOND

    # Eviction follows five minutes after the taint, which is written once the node is Unknown and there is a leader.
    assert 430 < first_eviction(plain) < 460
    assert 1020 < first_eviction(held_up) < 1030


@pytest.mark.long
def test_run_without_store_has_no_store_frames_or_metrics():
    plain, twice = simulation(None), simulation(None)
    assert "store" not in plain.manifest()
    run, again = plain.run("10m"), twice.run("10m")
    assert "commits" not in list(run.frames)
    assert not any(name.startswith(("commit", "leader")) for name in run.metrics)
    assert list(run.frames) == list(again.frames)
    with pytest.raises(UnknownName, match="unknown frame 'commits'"):
        _ = run.frames["commits"]
    assert run.frames.get("commits", "none") == plain.start("1m").frames.get("commits", "none") == "none"
    assert run.frames.get("pods").equals(run.frames.pods)
    with pytest.raises(AttributeError, match="has no frame 'leaderless'"):
        _ = run.frames.leaderless
    with pytest.raises(InputError, match="the run has no store"):
        run.plot.store()


@pytest.mark.long
def test_instant_store_changes_no_placement():
    quick = Store(members=1, fsync="1ns", network="1ns")
    plain, stored = simulation(None).run("10m"), simulation(quick).run("10m")
    names = ["pod", "node", "outcome"]
    assert plain.frames.pods[names].equals(stored.frames.pods[names])
    counterfactual = plain.counterfactual(store=quick)
    assert counterfactual.frame.set_index("metric").loc["pods_placed", "difference"] == 0


def test_scenario_configures_store():
    table = {
        "cluster": {"nodes": 3},
        "deployment": [{"name": "web", "replicas": 2, "requests": {"cpu": "1", "memory": "1Gi"}}],
        "store": {"members": 5, "fsync": ["2ms", "9ms"], "losses": [{"at": "1h", "duration": "5m"}]},
    }
    store = build_scenario(table).simulation.store
    assert (store.members, store.ns_range("fsync"), store.loss(0)) == (
        5,
        (2 * MS, 9 * MS),
        (3600 * SECOND, 300 * SECOND, 1),
    )
    with pytest.raises(InputError, match=r"scenario, \[store\]: unknown key 'fsinc'; did you mean 'fsync'"):
        build_scenario({**table, "store": {"fsinc": "1ms"}})


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"members": 4}, "store, members: 4; expected an odd number from 1 to 63"),
        ({"members": True}, "members: True"),
        ({"fsync": ("5ms", "1ms")}, "fsync: the minimum, '5ms', exceeds the maximum, '1ms'"),
        ({"network": ("1ms", "2ms", "3ms")}, r"expected a duration or a \(minimum, maximum\) pair"),
        ({"heartbeat": "2s"}, "heartbeat: '2s'; expected less than election_timeout, '1s'"),
        ({"mtbf": "soon"}, "store, mtbf"),
        ({"losses": [{"at": "1h"}]}, r"losses\[0\]: missing 'duration'"),
        (
            {"losses": [{"at": "1h", "duration": "1m", "members": 4}]},
            r"losses\[0\]: members=4; expected an integer from 1 to 3",
        ),
        ({"losses": [{"at": "1h", "durations": "1m"}]}, "unknown key 'durations'; did you mean 'duration'"),
    ],
)
def test_invalid_store_is_rejected(given, message):
    with pytest.raises(InputError, match=message):
        Store(**given)


@pytest.mark.long
def test_store_plot_shows_commits_and_leaderless_intervals():
    axes = stored_run().plot.store()
    assert axes.get_yscale() == "log"
    assert [text.get_text() for text in axes.get_legend().get_texts()] == ["scheduler", "workloads", "no leader"]
    assert len(axes.patches) == 1


@pytest.mark.long
def test_listed_losses_do_not_increase_random_failure_rate():
    def failures(losses):
        streams = map(np.random.default_rng, (0, 1))
        up = StoreRun(Store(members=5, mtbf="100h", losses=losses), 20_000 * 3600 * SECOND, *streams).up
        return sum(later < now for (_, now), (_, later) in pairwise(up))

    often = [{"at": f"{hour}h", "duration": "1m", "members": 5} for hour in range(1, 11)]
    assert failures(often) < 1.2 * failures([]) + len(often)


@pytest.mark.long
def test_network_slower_than_election_timeout_is_rejected():
    slow = Store(network="2s", losses=[{"at": "1h", "duration": "10m"}])
    with pytest.raises(InputError, match=r"network='2s' .* no leader is ever elected; increase election_timeout"):
        StoreRun(slow, 10**14, *map(np.random.default_rng, (0, 1)))
