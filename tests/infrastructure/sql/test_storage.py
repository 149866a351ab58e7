"""SqlStorage: the contracts of its ports, what survives a restart, and invalid input."""

import logging
import math
import sqlite3
from contextlib import suppress
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest
import sqlalchemy as sa

from k8slab import AutoScalingConfig, KubernetesOrchestrator, Node, NodeState, PodPhase
from k8slab.application import PodScheduler
from k8slab.application.disruption.budgets import Budget
from k8slab.domain.disruption.budgets import BudgetSpec
from k8slab.domain.health.detectors import FixedTimeout
from k8slab.domain.ports.object_store import Create, Delete, ObjectKey, VersionConflict, VersionExpired
from k8slab.errors import AdmissionRefused, InputError, PluginError, StateConflict, UnknownName
from k8slab.infrastructure import LocalNetwork, SqlStorage
from k8slab.infrastructure.contract import check_node_repository, check_pod_repository
from k8slab.infrastructure.sql import object_store
from k8slab.simulation import HorizontalAutoscaler, InstanceCatalogue, NodeGroup
from tests.support.orchestrator.durable import Lab, pod
from tests.support.orchestrator.object_store_contract import CHECKS


@pytest.fixture
def storage(url):
    with SqlStorage(url) as opened:
        yield opened


def names(orchestrator, **fields):
    pods = orchestrator.pods.list_pods()
    return [one.pod_id for one in pods if all(getattr(one, key) == value for key, value in fields.items())]


def emptied(storage):
    """Delete all objects, and return the repositories of a new cache."""
    objects = storage.open_objects()
    objects.write([Delete(one.key, one.version) for kind in ("Pod", "Node") for one in objects.list(kind).objects])
    return storage


@pytest.mark.long
def test_repositories_pass_their_contracts(storage):
    check_pod_repository(lambda: emptied(storage).pods)
    check_node_repository(lambda: emptied(storage).nodes)


def test_entities_are_read_back_exactly_by_another_process(storage, url):
    saved = pod("Robert'); DROP TABLE k8slab_objects; -- ü", np.float64(0.1234567), cpu_limit=math.inf)
    saved = replace(saved, node_id="later", phase=PodPhase.RUNNING, labels={"a": "\0"}, priority=np.int32(-7))
    node = Node("%s :x ?", "n", NodeState.CORDONED, cpu_used=1.0000001, pods=["ghost"], taints=["a=b:NoExecute"])
    storage.pods.save_pod(saved)
    storage.nodes.save_node(node)
    with SqlStorage(url) as other:
        assert (other.pods.list_pods(), other.nodes.list_nodes()) == ([saved], [node])
        other.nodes.save_node(Node("later", "later", NodeState.READY))
    assert storage.nodes.get_node("later").pods == [saved.pod_id]


@pytest.mark.long
def test_object_store_passes_its_contract(storage):
    objects = storage.open_objects()
    for number, check in enumerate(CHECKS):
        check(objects, objects, f"namespace-{number}")


def test_watch_from_before_pruned_deletions_expires(storage, monkeypatch):
    monkeypatch.setattr(object_store, "DELETIONS_KEPT", 2)
    objects = storage.open_objects()
    for name in "abcd":
        key = ObjectKey("Pod", "", name)
        objects.write([Delete(key, *objects.write([Create(key, {})]))])
    with pytest.raises(VersionExpired):
        list(objects.watch("Pod", "1", 0))
    assert len(objects.changes(0)) == 1


@pytest.mark.long
def test_scheduler_on_the_repositories_sees_the_other_process(storage, url):
    storage.nodes.save_node(Node("n", "n", NodeState.READY))
    with SqlStorage(url) as other:
        schedulers = [PodScheduler(one.pods, one.nodes) for one in (storage, other)]
        assert [schedulers[n % 2].schedule_pod(pod(f"p-{n}", 7.5)) for n in range(3)] == [True, True, False]
        assert other.nodes.get_node("n").cpu_used == 15


@pytest.mark.long
def test_placement_on_an_outdated_cache_is_repeated(storage):
    orchestrator = Lab().open(storage)
    for cpu, placed in ((15, False), (0.5, True)):
        for _ in range(20):  # enough for the next placement to be optimistic
            orchestrator.get_pod_status("p")
        for node in storage.nodes.list_nodes():
            storage.nodes.update_node_resources(node.node_id, cpu, 0)
        candidate = pod("p")
        assert (orchestrator.schedule_pod(candidate), bool(candidate.node_id)) == (placed, placed)


@pytest.mark.long
def test_transaction_keeps_all_or_nothing(storage, monkeypatch):
    monkeypatch.setattr(object_store, "_BATCH", 2)
    with storage.transaction():
        for name in "abcde":
            storage.pods.save_pod(pod(name))
    with pytest.raises(KeyboardInterrupt), storage.transaction():  # noqa: PT012
        storage.pods.delete_pod("a")
        storage.pods.save_pod(pod("f"))
        with storage.transaction():
            raise KeyboardInterrupt
    storage.pods.save_pod(pod("g"))
    assert sorted(names(storage)) == names(Lab().open(storage)) == [*"abcdeg"]


@pytest.mark.long
def test_interrupt_inside_a_mutation_never_reaches_the_database(storage, monkeypatch):
    def interrupt(*arguments, **keywords):
        raise KeyboardInterrupt

    orchestrator = Lab().open(storage)
    state = orchestrator.pods.state
    with monkeypatch.context() as patched, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        patched.setattr(state, "_log", interrupt)  # the pod has a row, but no journal entry
        orchestrator.schedule_pod(pod("p"))
    assert names(orchestrator) == []
    with monkeypatch.context() as patched, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        patched.setattr(state, "_bind_one", lambda *arguments: False)
        patched.setattr(state._devices, "hold", interrupt)  # the node is charged, but the pod is not bound
        orchestrator.schedule_pod(pod("p"))
    for _ in range(2):
        with pytest.raises(StateConflict, match="The database is intact"):
            orchestrator.schedule_pod(pod("q"))
    assert [node.cpu_used for node in storage.nodes.list_nodes()] == [0, 0, 0]


@pytest.mark.long
def test_write_under_the_read_lock_conflicts_with_another_process(storage):
    orchestrator, mine = Lab().open(storage), pod("mine")
    with pytest.raises(VersionConflict), orchestrator.pods.state.lock:  # noqa: PT012
        storage.pods.save_pod(pod("theirs"))
        orchestrator.schedule_pod(mine)
    assert names(orchestrator) == ["theirs"]


@pytest.mark.parametrize("fields", [{"name": 7}, {"pod_id": "a\0b"}, {"pod_id": "\ud800"}, {"created_at": object()}])
def test_pod_that_cannot_be_stored_is_rejected_and_unchanged(storage, fields):
    orchestrator, invalid = Lab().open(storage), replace(pod("p"), **fields)
    with pytest.raises(InputError, match="cannot store Pod"):
        orchestrator.schedule_pod(invalid)
    assert (invalid.node_id, invalid.phase, names(orchestrator)) == ("", PodPhase.PENDING, [])
    assert orchestrator.schedule_pod(pod("q"))


@pytest.mark.long
def test_autoscalers_continue_after_a_restart(storage):
    lab = Lab()
    first = lab.open(storage)
    first.deploy("web", pod("web", 1), 2)
    first.autoscale("web", HorizontalAutoscaler("web", 2, 5).hpa())
    first.configure_autoscaling(AutoScalingConfig("c", "cart", "default", 3, 9, scale_down_cooldown=math.inf))
    lab.run(first, 20)
    second = lab.open(storage)
    assert list(second.autoscaler.configs) == list(first.autoscaler.configs)
    for _ in range(12):
        for name in names(second):
            second.metrics.report_usage(name, cpu=3, memory=1)
        lab.run(second, 15)
    assert [name for name in names(second) if "web" in name] == [f"web-{number}" for number in range(5)]
    assert lab.open(storage).controller_rows("scaling")[-1]["desired"] == 5
    second.autoscale("web", None)
    with pytest.raises(UnknownName):
        first.autoscaler_conditions("web")


@pytest.mark.long
def test_constructor_budget_is_stored(storage):
    lab = Lab()
    lab.open(storage, budgets=[Budget("all", BudgetSpec(min_available=1), selector=())]).schedule_pod(pod("p"))
    assert not lab.open(storage).evict("p")


@pytest.mark.long
def test_nodes_get_a_full_timeout_after_downtime(storage):
    lab = Lab()
    lab.run(lab.open(storage), 5)
    lab.health.silence("node-1")
    lab.clock.advance(3600)
    restarted = lab.open(storage)
    lab.run(restarted, 25)
    assert restarted.get_node_status("node-1").state is NodeState.READY
    lab.run(restarted, 10)
    assert restarted.get_node_status("node-1").state is NodeState.CORDONED


@pytest.mark.long
@pytest.mark.parametrize("recovers", [False, True])
def test_restart_keeps_the_eviction_deadline_on_a_failed_node(storage, recovers):
    def history(restart):
        lab = Lab()
        orchestrator = lab.open(storage if restart else None)
        orchestrator.deploy("web", pod("web"), 3)
        orchestrator.heal_as_kubernetes(detector=FixedTimeout(20 * 10**9))
        lab.run(orchestrator, 5)
        lab.health.silence("node-1")
        lab.run(orchestrator, 60)
        orchestrator = lab.open(storage) if restart else orchestrator
        if recovers:
            lab.health.start_heartbeats("node-1")
        lab.run(orchestrator, 300)
        taints = sorted(orchestrator.get_node_status("node-1").taints)
        return orchestrator.get_healing_events(), taints, orchestrator.pods.state.pod_ready_ns[0]

    events, taints, _ = expected = history(restart=False)
    assert bool(events) == bool(taints) == (not recovers)
    assert history(restart=True) == expected


@pytest.mark.long
def test_healing_settings_can_be_passed_again_after_a_restart(storage, caplog):
    class Impatient:
        memory = 1

        def deadlines(self, arrivals_ns):
            return arrivals_ns + 6 * 10**9

    lab = Lab()
    lab.open(storage).heal_as_kubernetes(detector=Impatient())
    with caplog.at_level(logging.WARNING):
        restarted = lab.open(storage)
    assert "Impatient cannot be restored" in caplog.text
    with pytest.raises(UnknownName):
        restarted.heal_as_kubernetes(probes={"nothing": None})
    restarted.heal_as_kubernetes(detector=Impatient())
    with pytest.raises(StateConflict, match="already been called"):
        restarted.heal_as_kubernetes()
    lab.health.silence("node-1")
    lab.run(restarted, 15)
    assert restarted.get_node_status("node-1").state is NodeState.UNKNOWN


@pytest.mark.long
def test_rejection_by_a_quota_is_recorded(storage):
    lab = Lab()
    with pytest.raises(AdmissionRefused):
        lab.open(storage).schedule_pod(pod("big", 7, "team"))
    assert [row["event"] for row in lab.open(storage).controller_rows("events")] == ["FailedCreate"]


@pytest.mark.long
def test_failing_controller_does_not_undo_the_step(storage):
    class Broken:
        period = "5s"

        def reconcile(self, cluster, actions):
            raise RuntimeError

    lab = Lab()
    orchestrator = lab.open(storage)
    orchestrator.deploy("web", pod("web"), 1)
    orchestrator.add_controller(Broken())
    with pytest.raises(PluginError):
        lab.run(orchestrator, 5)
    assert names(storage, phase=PodPhase.RUNNING) == ["web-0"]


@pytest.mark.long
def test_node_group_that_was_emptied_stays_empty(storage):
    class Shrink:
        period = "5s"
        node_groups = (NodeGroup(name="pool", instance_type=InstanceCatalogue.example()["general-16"], initial=1),)

        def reconcile(self, cluster, actions):
            if cluster.node_group("pool").size:
                actions.remove_node("pool-0")

    lab = Lab()
    for _ in range(2):
        orchestrator = lab.open(storage)
        orchestrator.add_controller(Shrink())
        lab.run(orchestrator, 30)
        assert [row["action"] for row in orchestrator.controller_rows("node_scaling")].count("joined") == 1
        assert [node.node_id for node in storage.nodes.list_nodes()] == ["node-1", "node-2", "node-3"]


@pytest.mark.long
def test_both_repositories_stand_for_their_storage(storage):
    with KubernetesOrchestrator(pods=storage.pods, nodes=storage.nodes, background=False) as orchestrator:
        orchestrator.deploy("web", pod("web"), 2)
    with KubernetesOrchestrator(storage=storage, background=False) as orchestrator:
        orchestrator.step()
        assert names(orchestrator) == ["web-0", "web-1"]


def test_conflicting_arguments_are_rejected(sqlite_url):
    with SqlStorage(sqlite_url) as storage:
        for options in ({"pods": storage.pods}, {"peers": ["b"], "network": LocalNetwork()}):
            with pytest.raises(InputError, match="without pods, nodes and peers"):
                KubernetesOrchestrator(storage=storage, **options)
    with pytest.raises(InputError, match=r"expected SqlStorage\(url\)"):
        KubernetesOrchestrator(storage=sqlite_url)


@pytest.mark.mostly_long
@pytest.mark.parametrize("zone", [None, "Asia/Tokyo"])
def test_timestamp_is_stored_to_the_microsecond(url, zone):
    time = pd.Timestamp("2026-03-02 09:00:00.123456789", tz=zone)
    with SqlStorage(url) as storage:
        storage.pods.save_pod(replace(pod("a"), created_at=time))
    with SqlStorage(url) as storage:
        assert storage.pods.get_pod("a").created_at == time.floor("us")


@pytest.mark.long
def test_rollback_keeps_to_the_parameter_limit_of_old_sqlite(tmp_path, request):
    def limit(connection, _):
        connection.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 999)

    sa.event.listen(sa.Engine, "connect", limit)
    request.addfinalizer(lambda: sa.event.remove(sa.Engine, "connect", limit))
    with SqlStorage(f"sqlite:///{tmp_path}/lab.db") as storage:
        with suppress(ZeroDivisionError), storage.transaction():
            for number in range(1000):
                storage.pods.save_pod(pod(f"p{number}"))
            raise ZeroDivisionError
        assert storage.pods.list_pods() == []
