"""A leader's answers are current, also while it is being replaced."""

import random
import threading
from dataclasses import replace

import pytest

from k8slab.application import ConsensusManager
from k8slab.application.admission.namespaces import Namespace, Quota
from k8slab.domain.raft.errors import NotCommitted, NotLeader
from k8slab.infrastructure import LocalNetwork
from tests.support.orchestrator.orchestrators import NAMES, Trio, pod
from tests.support.raft import histories

SEEDS = range(12)


class FaultyNetwork(LocalNetwork):
    """Holds back the messages on the one-way links in `broken`, and delivers some of them when the links change."""

    def __init__(self, seed):
        super().__init__(loss=0.05, seed=seed)
        self.violations, self._held = set(), []

    def send(self, envelope):
        if (envelope.message.source, envelope.message.target) in self.violations:
            self._held.append(envelope)
        else:
            super().send(envelope)

    def rewire(self, broken, rng):
        self.violations = broken
        held, self._held = self._held, []
        for envelope in rng.sample(held, len(held) // 2):
            self.send(envelope)


def run_with_faults(seed):
    """Call members at random, while leaders are paused and cut off, links fail and members restart."""
    rng, history = random.Random(seed), histories.History()
    trio = Trio(FaultyNetwork(seed), snapshot_every=20)
    links = [(source, target) for source in NAMES for target in NAMES if source != target]
    now = 0
    for _ in range(6):
        victim = trio.leader().consensus.member_id
        fault = rng.choice(["isolate", "isolate", "links", "restart"])
        if fault == "isolate":
            trio.network.rewire({link for link in links if victim in link}, rng)
        elif fault == "links":
            trio.network.rewire(set(rng.sample(links, 2)), rng)
        else:
            trio.kill(victim)
            trio.start(victim)
        running = [name for name in NAMES if name != victim or fault != "isolate"]
        for _ in range(40):
            trio.clock.advance(0.5)
            for name in running:
                trio.members[name].consensus.tick_if_due()
            for member in trio.members.values():
                if member.is_leader or rng.random() < 0.1:
                    request = histories.random_request(rng)
                    history.add(request, histories.call(member, request), now, now + 1)
                    now += 2
        trio.network.rewire(set(), rng)
        trio.run(1)
    return history


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", SEEDS)
def test_history_under_partitions_is_linearizable(seed):
    history = run_with_faults(seed)
    assert sum(operation.returned is not None for operation in history.operations) > 30
    assert history.verdict()


@pytest.mark.long
def test_checker_finds_stale_answers_without_the_confirmation(monkeypatch):
    monkeypatch.setattr(ConsensusManager, "confirm_leadership", lambda self, term, wait_s: True)
    assert sum(not run_with_faults(seed).verdict() for seed in SEEDS[:4]) >= 2


def replaced_leader():
    """Return a member that was paused and replaced, and the new leader."""
    trio = Trio(namespaces=[Namespace(name="default", quotas=[Quota(hard={"pods": 50})])])
    old = trio.leader()
    old.apply("web", pod("web"), replicas=1)
    trio.run(5)
    name = old.consensus.member_id
    trio.network.partition(name)
    del trio.members[name]
    return old, trio.leader()


CALLS = {
    "apply": lambda member: member.apply("web", pod("web")),
    "scale": lambda member: member.scale("web", 1),
    "scale unknown": lambda member: member.scale("api", 1),
    "deploy again": lambda member: member.deploy("web", pod("web")),
    "rollback": lambda member: member.rollback("web"),
    "evict unknown": lambda member: member.evict("api-0"),
    "drain unknown": lambda member: member.drain_node("node-9"),
    "schedule too large": lambda member: member.schedule_pod(pod("large", cpu_request=999)),
    "check_autoscaling": lambda member: member.check_autoscaling(),
    "get_pod_status": lambda member: member.get_pod_status("web-0"),
    "get_node_status": lambda member: member.get_node_status("node-1"),
    "get_healing_events": lambda member: member.get_healing_events(),
    "get_cluster_stats": lambda member: member.get_cluster_stats(),
    "rollout_status": lambda member: member.rollout_status("web"),
    "autoscaler_conditions": lambda member: member.autoscaler_conditions("web"),
    "controller_rows": lambda member: member.controller_rows("scaling"),
    "quotas": lambda member: member.quotas("default"),
    "pods.get_pod": lambda member: member.pods.get_pod("web-0"),
    "pods.list_pods": lambda member: member.pods.list_pods(),
    "nodes.get_node": lambda member: member.nodes.get_node("node-1"),
    "nodes.list_nodes": lambda member: member.nodes.list_nodes(),
    "scheduler": lambda member: member.scheduler.schedule_pod(pod("large", cpu_request=999)),
    "healer": lambda member: member.healer.get_healing_events(),
}


@pytest.mark.mostly_long
@pytest.mark.parametrize("name", CALLS)
def test_replaced_leader_answers_no_call_from_its_own_state(name):
    old, _ = replaced_leader()
    assert old.is_leader
    with pytest.raises(NotLeader) as raised:
        CALLS[name](old)
    assert isinstance(raised.value, NotCommitted) or "no majority confirms" in str(raised.value)


@pytest.mark.long
def test_replaced_leader_does_not_call_an_outdated_template_unchanged():
    old, new = replaced_leader()
    assert new.apply("web", replace(pod("web"), container_image="web:2")) == "configured"
    with pytest.raises(NotLeader, match="The call changed nothing"):
        old.apply("web", pod("web"))
    assert not old.append_log_entry({"released": "v1"})
    assert "3 of 3 nodes" in repr(old)


@pytest.mark.long
def test_confirmation_writes_nothing_and_survives_lost_messages():
    trio = Trio(LocalNetwork(loss=0.3))
    trio.ask(lambda leader: leader.apply("web", pod("web")))
    trio.run(10)
    leader = trio.leader()
    last = leader.consensus.log_indices["last"]
    assert all(leader.get_node_status("node-1") for _ in range(200))
    assert leader.consensus.log_indices["last"] == last


@pytest.mark.long
def test_concurrent_reads_are_confirmed_without_background_threads():
    leader, answers = Trio().leader(), []
    leader.schedule_pod(pod("web"))

    def read():
        answers.extend([leader.get_pod_status("web").node_id for _ in range(200)])

    threads = [threading.Thread(target=read) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert answers == ["node-1"] * 800
