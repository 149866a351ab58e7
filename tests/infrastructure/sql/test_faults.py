"""Killed and competing processes, and databases that are down, locked, read-only, newer or damaged."""

import json
import logging
import os
import signal
import socket
import sqlite3
import subprocess
import traceback
import warnings
from contextlib import closing, nullcontext

import pytest

from k8slab import KubernetesOrchestrator, Node, NodeState
from k8slab.domain.ports.object_store import (
    AccessDenied,
    Create,
    Delete,
    NewerSchema,
    ObjectKey,
    StoreError,
    StoreUnavailable,
)
from k8slab.errors import InputError, InputWarning
from k8slab.infrastructure import SqlStorage, VirtualClock
from k8slab.simulation import HorizontalAutoscaler
from tests.support.orchestrator.durable import Lab, pod, process_command, view
from tests.support.paths import ROOT
from tests.support.servers.databases import PASSWORD
from tests.support.servers.processes import wait_until

SLOW_URLS = [pytest.param("sqlite", marks=pytest.mark.long), pytest.param("postgres", marks=pytest.mark.servers)]


def run_processes(*arguments):
    return json.loads(subprocess.check_output(process_command(*arguments), cwd=ROOT, timeout=600))


def execute(sqlite_url, statement):
    with closing(sqlite3.connect(sqlite_url.removeprefix("sqlite:///"), isolation_level=None)) as connection:
        connection.execute(statement)


def whole_text(error):
    return "".join(traceback.format_exception(error)[1:]) + repr(error) + repr(error.__cause__)


@pytest.mark.parametrize("url", SLOW_URLS, indirect=True)
def test_kill_at_50_seeded_points_loses_nothing_and_applies_nothing_halfway(url):
    outcomes = run_processes("kill", url)
    assert outcomes["kept"] + outcomes["dropped"] == 50
    assert min(outcomes.values()) > 0


@pytest.mark.parametrize("url", SLOW_URLS, indirect=True)
def test_four_processes_never_bind_a_pod_twice_or_overfill_a_node(url):
    acknowledged = {tuple(binding) for binding in run_processes("race", url)}
    with SqlStorage(url) as storage:
        assert acknowledged == {(one.pod_id, one.node_id) for one in storage.pods.list_pods()}
        assert [node.cpu_used for node in storage.nodes.list_nodes()] == [15, 15, 15]


@pytest.mark.parametrize("url", SLOW_URLS, indirect=True)
def test_writer_times_out_while_another_holds_the_lock(url):
    with SqlStorage(url) as holder, SqlStorage(url, timeout_s=2) as waiter:
        with holder.transaction():
            holder.pods.save_pod(pod("first"))
            assert waiter.pods.list_pods() == []
            with pytest.raises(StoreUnavailable, match="no result within 2 s"):
                waiter.pods.save_pod(pod("second"))
        assert [one.pod_id for one in waiter.pods.list_pods()] == ["first"]


def test_newer_schema_is_rejected(sqlite_url):
    SqlStorage(sqlite_url).close()
    execute(sqlite_url, "UPDATE k8slab_alembic_version SET version_num = '99'")
    with pytest.raises(StoreError, match=r"schema version 99, which is newer than version \d .* Upgrade k8slab"):
        SqlStorage(sqlite_url)


@pytest.mark.long
@pytest.mark.parametrize("reads", [0, 20])  # After many reads, a placement is written without a lock.
def test_running_process_does_not_write_to_a_newer_schema(url, request, reads):
    upgrade = "UPDATE k8slab_alembic_version SET version_num = '99'"
    with SqlStorage(url) as storage, Lab().open(storage) as service:
        assert not any(service.get_pod_status("new") for _ in range(reads))
        if url.startswith("sqlite"):
            execute(url, upgrade)
        else:
            request.getfixturevalue("postgres").execute(upgrade, url)
        for write in (lambda: service.schedule_pod(pod("new")), service.step, lambda: storage.pods.save_pod(pod("p"))):
            with pytest.raises(StoreError, match="schema version 99, which is newer"):
                write()
        assert storage.pods.list_pods() == []


@pytest.mark.long
def test_autoscaler_and_load_without_a_deployment_are_skipped_and_then_deleted(sqlite_url):
    lab = Lab()
    with SqlStorage(sqlite_url) as storage:
        with lab.open(storage) as service:
            service.deploy("web", pod("web"))
            service.autoscale(HorizontalAutoscaler("web", 4, 8))
            service.set_load("web", 1)
        execute(sqlite_url, "UPDATE k8slab_objects SET name = 'api' WHERE kind IN ('AutoscalerSettings', 'Load')")
        with pytest.warns(InputWarning, match="of 'api', because") as caught, lab.open(storage) as service:
            service.deploy("api", pod("api"))
        assert len(caught) == 2
        with lab.open(storage) as service:
            lab.run(service, 20)
            assert service.rollout_status("api").ready == 1


@pytest.mark.long
def test_read_only_file_serves_reads_and_rejects_writes(sqlite_url, tmp_path):
    with SqlStorage(sqlite_url) as storage:
        storage.pods.save_pod(pod("p"))
    with SqlStorage(f"sqlite:///file:{tmp_path}/lab.db?mode=ro&uri=true") as storage:
        for write in (lambda: storage.pods.delete_pod("p"), lambda: KubernetesOrchestrator(storage=storage)):
            with pytest.raises(AccessDenied, match="the database is read-only"):
                write()
        assert storage.pods.list_pods() == [pod("p")]


@pytest.mark.long
def test_damaged_object_is_named(sqlite_url):
    with SqlStorage(sqlite_url) as storage:
        for name in "abc":
            storage.pods.save_pod(pod(name))
        execute(sqlite_url, "UPDATE k8slab_objects SET body = '{\"pod\": 1}' WHERE name = 'b'")
        with pytest.raises(StoreError, match=r"lab\.db: Pod 'b' is damaged"):
            Lab().open(storage)


def test_unusable_file_is_reported(tmp_path):
    (tmp_path / "text.db").write_text("not a database, " * 100)
    for name, message in (("text.db", "file is not a database"), ("missing/lab.db", "Check that its folder exists")):
        with pytest.raises(StoreError, match=message):
            SqlStorage(f"sqlite:///{tmp_path}/{name}")


@pytest.mark.parametrize(
    "url",
    [
        "lab.db",
        "sqlite://",
        "sqlite:///:memory:",
        "sqlite://lab.db",
        None,
        "mysql://lab:secret@127.0.0.1/lab",
        "postgresql:/lab:secret@127.0.0.1/lab",
        "unknown://lab:se@cret@127.0.0.1/lab",
        "unknown://lab:secret/x@127.0.0.1/lab",
        "unknown://lab:12/secret@127.0.0.1/lab",
        "unknown://lab:secret/lab",
        "unknown://127.0.0.1/lab?password=secret",
    ],
)
def test_invalid_url_is_rejected_without_its_password(url):
    with pytest.raises(InputError, match=r"sqlite:///lab\.db") as raised:
        SqlStorage(url)
    assert "cret" not in whole_text(raised.value)


@pytest.mark.parametrize("listens", [False, pytest.param(True, marks=pytest.mark.long)])
def test_server_that_refuses_or_never_answers_is_reported(listens):
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        if listens:
            silent.listen()
        with pytest.raises(StoreUnavailable, match=r"lab:\*\*\*@127.0.0.1.* that the server is running") as raised:
            SqlStorage(f"postgresql://lab:{PASSWORD}@127.0.0.1:{silent.getsockname()[1]}/lab", timeout_s=1)
    assert PASSWORD not in whole_text(raised.value)


@pytest.mark.servers
class TestPostgresql:
    def test_password_is_in_no_error_log_or_repr(self, postgres, postgres_url, caplog):
        for name in ("", "sqlalchemy", "psycopg"):
            caplog.set_level(logging.DEBUG, name or None)
        with pytest.raises(AccessDenied, match="Check the user name and password") as raised:
            SqlStorage(postgres.url(f"{PASSWORD}-wrong"))
        with SqlStorage(postgres_url) as storage, KubernetesOrchestrator(storage=storage) as orchestrator:
            shown = repr([storage, vars(storage), orchestrator, vars(orchestrator), storage.pods])
        assert PASSWORD not in whole_text(raised.value) + shown + caplog.text

    def test_newer_schema_is_rejected(self, postgres, postgres_url):
        SqlStorage(postgres_url).close()
        postgres.execute("UPDATE k8slab_alembic_version SET version_num = 'future'", postgres_url)
        with pytest.raises(StoreError, match="schema version future, which is newer"):
            SqlStorage(postgres_url)

    def test_read_only_database_is_reported(self, postgres_url):
        read_only = f"{postgres_url}%20-cdefault_transaction_read_only%3Don"
        with pytest.raises(AccessDenied, match="the database is read-only"):
            SqlStorage(read_only)
        SqlStorage(postgres_url).close()
        with SqlStorage(read_only) as storage, pytest.raises(AccessDenied, match="the database is read-only"):
            KubernetesOrchestrator(storage=storage)

    @pytest.mark.parametrize("as_kubernetes", [False, True])
    def test_nodes_outlast_a_database_that_is_read_only(self, postgres, postgres_url, as_kubernetes):
        def set_read_only(value):
            writable = f"{postgres_url}%20-cdefault_transaction_read_only%3Doff"
            postgres.execute(f"ALTER ROLE lab SET default_transaction_read_only = {value}", writable)
            others = "FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
            postgres.execute(f"SELECT pg_terminate_backend(pid, 10000) {others}")

        with KubernetesOrchestrator(storage=SqlStorage(postgres_url), clock=VirtualClock()) as service:
            service.add_node(Node("worker", "worker", NodeState.READY, 64, 64000, 64, 64000), heartbeats=False)
            service.schedule_pod(pod("db", 32))
            if as_kubernetes:
                service.heal_as_kubernetes()
            service.run(10)
            set_read_only("on")
            try:
                service.health.report_failure("db")
                for _ in range(24):
                    service.clock.advance(5)
                    with pytest.raises(AccessDenied, match="read-only"):
                        service.step()
            finally:
                set_read_only("off")
            service.run(30)
            assert service.get_node_status("worker").state is NodeState.READY
            assert (service.get_pod_status("db").node_id, service.get_pod_status("db").restart_count) == ("worker", 1)
            service.run(30)
            assert service.get_node_status("worker").state is not NodeState.READY

    def test_orchestrator_continues_after_a_database_crash(self, postgres, postgres_url):
        lab = Lab()
        with lab.open(SqlStorage(postgres_url)) as orchestrator, lab.open(SqlStorage(postgres_url)) as idle:
            orchestrator.deploy("web", pod("web"), 3)
            lab.run(orchestrator, 5)
            acknowledged = view(orchestrator)
            assert [idle.get_pod_status("new") for _ in range(20)] == [None] * 20  # its next placement is optimistic
            try:
                with pytest.raises(StoreUnavailable), orchestrator.nodes.write_lock:  # noqa: PT012
                    orchestrator.schedule_pod(pod("lost"))
                    orchestrator.deploy("lost", pod("lost"), 1)
                    orchestrator.heal_as_kubernetes()
                    orchestrator.drain("node-1")
                    postgres.crash()
                with pytest.raises(StoreUnavailable, match="that the server is running"):
                    orchestrator.get_pod_status("lost")
                assert "lab:***@" in repr(orchestrator)
            finally:
                postgres.crash()
                postgres.start()
            assert view(orchestrator) == acknowledged
            assert idle.schedule_pod(pod("new"))  # on a connection that died unnoticed
            lab.run(orchestrator, 60)
            assert list(view(orchestrator)["pods"]) == ["web-0", "web-1", "web-2", "new"]

    def test_frozen_server_times_out(self, postgres, postgres_url):
        with SqlStorage(f"{postgres_url}&application_name=frozen", timeout_s=2) as storage:
            storage.pods.save_pod(pod("p"))
            query = "SELECT pid FROM pg_stat_activity WHERE application_name = 'frozen' ORDER BY backend_start DESC"
            backend = postgres.execute(query)[0][0]
            os.kill(backend, signal.SIGSTOP)
            try:
                with pytest.raises(StoreUnavailable, match="timeout"):
                    storage.pods.delete_pod("p")
            finally:
                os.kill(backend, signal.SIGCONT)
            assert storage.pods.list_pods() == [pod("p")]

    def test_silent_writer_loses_the_lock_and_its_changes(self, postgres, postgres_url):
        with SqlStorage(postgres_url) as other, SqlStorage(postgres_url, timeout_s=1) as silent:

            def other_writes():
                try:
                    other.pods.save_pod(pod("other"))
                except StoreUnavailable:
                    return False
                return True

            with pytest.raises(StoreUnavailable), silent.transaction():  # noqa: PT012
                silent.pods.save_pod(pod("silent"))
                wait_until(other_writes, "the lock")
            assert [one.pod_id for one in other.pods.list_pods()] == ["other"]


@pytest.mark.long
def test_unknown_kind_is_refused_at_the_start_and_by_a_running_process(sqlite_url):
    with SqlStorage(sqlite_url) as storage, Lab().open(storage) as service:
        (version,) = storage.open_objects().write([Create(ObjectKey("Gadget", "", "g"), {})])
        for call in (lambda: Lab().open(storage), service.step, service.nodes.list_nodes):
            with pytest.raises(NewerSchema, match="'g' has the kind 'Gadget', which this release does not know"):
                call()
        storage.open_objects().write([Delete(ObjectKey("Gadget", "", "g"), version)])
        with Lab().open(storage) as again:
            assert again.schedule_pod(pod("p"))


@pytest.mark.long
@pytest.mark.parametrize(("deleted", "kept"), [("api", "web"), ("web", "api")])
def test_deployment_whose_row_was_deleted_is_named_until_its_pods_are_gone(sqlite_url, deleted, kept):
    lab = Lab()
    with SqlStorage(sqlite_url) as storage:
        with lab.open(storage) as service:
            for name in ("api", "web"):
                service.deploy(name, pod(name), 2)
                service.protect(name, name, min_available=1)
            service.heal_as_kubernetes()
            service.step()
        execute(sqlite_url, f"DELETE FROM k8slab_objects WHERE kind = 'Deployment' AND name = '{deleted}'")
        with pytest.raises(StoreError, match=f"row of the Deployment '{deleted}' is missing.* '{deleted}-0'"):
            lab.open(storage)
        execute(sqlite_url, f"DELETE FROM k8slab_objects WHERE kind = 'Pod' AND name LIKE '{deleted}-%'")
        message = f"DisruptionBudget needs a missing row: unknown workload '{deleted}'"
        with warnings.catch_warnings(action="ignore"), pytest.raises(StoreError, match=message):
            lab.open(storage)
        execute(sqlite_url, f"DELETE FROM k8slab_objects WHERE kind = 'DisruptionBudget' AND name = '{deleted}'")
        # Only a gap in the numbers shows that a Deployment without pods is missing.
        with pytest.warns(InputWarning, match="number 0 is missing") if deleted == "api" else nullcontext():
            service = lab.open(storage)
        with service:
            service.scale(kept, 3)
            service.deploy(deleted, pod(deleted))
            lab.run(service, 5)
            assert [service.rollout_status(name).ready for name in (kept, deleted)] == [3, 1]
