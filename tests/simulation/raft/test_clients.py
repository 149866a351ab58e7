"""The clients of a lab: their queues, their retries and their choice of a member."""

import pickle
import warnings

import pytest

import k8slab
from k8slab import raft
from k8slab.errors import InputError


def test_writes_of_one_client_wait_for_each_other():
    writes = [raft.Request("1s", 1, "put", "x", value) for value in range(5)]
    run = raft.RaftLab(1, disk=raft.DiskModel(sync="10ms")).run(*writes, until="1035ms")
    latencies = run.commit_latency().query("client == 1")[:3]
    assert (latencies["latency_ns"] / 1e6).round().tolist() == [10, 20, 30]
    assert (latencies["invoked_ns"] / 1e6).round().tolist() == [1000, 1010, 1020]
    # The last two have waited for 35 ms.
    assert run.metrics["writes_unfinished"] == 2
    assert run.metrics["write_latency_median_ms"] == pytest.approx(30)
    assert run.metrics["write_latency_p99_ms"] == pytest.approx(35)
    assert "30.0\u00a0ms" in run._repr_html_()


@pytest.mark.parametrize(("clients", "unfinished"), [((1, 2), 0), ((1, 1), 1)])
def test_recent_write_is_unfinished_only_if_it_was_not_sent(clients, unfinished):
    writes = [raft.Request("900ms", 1, "put", "x"), *(raft.Request("999ms", client, "put", "x") for client in clients)]
    run = raft.RaftLab(1, disk=raft.DiskModel(sync="10ms")).run(*writes, until="1s")
    assert run.metrics["writes_unfinished"] == unfinished


def without_follower(seed=0, **clients):
    writes = [raft.Request(f"{1000 + 10 * i}ms", i, "put", f"k{i}") for i in range(30)]
    lab = raft.RaftLab(3, seed, network=raft.NetworkModel(delay="2ms"), clients=raft.ClientModel(**clients))
    with warnings.catch_warnings(action="ignore"):  # n1 may lead already.
        return lab.run(raft.Transfer("700ms", "n1"), raft.Crash("900ms", "n3"), *writes, until="2s")


@pytest.mark.long
def test_client_model_sets_the_latency_without_a_follower():
    assert without_follower(finds_leader=1).metrics["write_latency_p99_ms"] == 4
    assert 50 * raft.MS < without_follower(retry="50ms").commit_latency_ns().max() < 400 * raft.MS
    assert without_follower().commit_latency_ns().max() > 400 * raft.MS


def test_long_retry_time_does_not_violate_liveness():
    lab = raft.RaftLab(1, clients=raft.ClientModel(retry="40s"))
    assert lab.run(raft.Request(0, 1, "put", "x"), until="1s").violation is None


@pytest.mark.long
def test_methods_state_the_client_model_only_if_there_are_requests():
    def methods(trial):
        return k8slab.sweep(trial, {"retry": ["50ms", "400ms"]}, 1, workers=1, progress=False).methods()

    text = methods(lambda retry, seed: without_follower(seed, retry=retry))
    assert "retried after 50 or 400 ms (set by retry)" in text
    assert "the leader with probability 0.7" in text
    assert "retried" not in methods(lambda retry, seed: raft.RaftLab(1, seed).run(until="1s"))


@pytest.mark.parametrize("settings", [{"retry": 400}, {"retry_ns": 400}, {"finds_leader": 70}, {"finds_leader": "yes"}])
def test_invalid_client_model_is_refused(settings):
    with pytest.raises(InputError, match=next(iter(settings))):
        raft.ClientModel(**settings)


def test_schedule_of_an_earlier_release_has_the_default_clients():
    schedule = raft.Schedule(("a",))
    del vars(schedule)["clients"]
    assert pickle.loads(pickle.dumps(schedule)).clients == raft.ClientModel(retry="400ms", finds_leader=0.7)
    assert "clients" not in repr(schedule)
    assert "finds_leader=1" in repr(raft.Schedule(("a",), clients=raft.ClientModel(finds_leader=1)))


def test_text_marks_only_an_unfinished_outage():
    lab = raft.RaftLab(1)
    ended = raft.Crash("500ms", "n1", down="100ms")
    assert lab.run(raft.Crash("1s", "n1"), until="2s").text.endswith(
        "first election. An outage of at least 1,000 ms was unfinished at the end."
    )
    assert "unfinished" not in lab.run(ended, until="2s").text
    both = lab.run(ended, raft.Crash("1990ms", "n1"), until="2s").text
    assert "without one for up to" in both
    assert "at least 10 ms was unfinished" in both


def test_display_has_the_figures_of_the_text():
    run = raft.RaftLab(3).run(raft.Crash("900ms", raft.LEADER), until="2s")
    for figure in ("2,000 ms", f"{run.metrics['availability_after_start_percent']:.1f} %"):
        assert figure in run.text
        assert figure in run._repr_html_().replace("\u00a0", " ")
