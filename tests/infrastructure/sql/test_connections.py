"""Databases as they are deployed: behind a pooler, in old versions, and with outages."""

import logging
import sqlite3
from contextlib import closing, suppress

import psycopg
import pytest
import sqlalchemy as sa

from k8slab import KubernetesOrchestrator
from k8slab.domain.ports.object_store import AccessDenied, StoreError, StoreUnavailable
from k8slab.infrastructure import SqlStorage
from tests.support.orchestrator.durable import Lab, pod
from tests.support.servers.databases import PgBouncer
from tests.support.servers.processes import wait_until


@pytest.mark.servers
def test_storages_share_a_session_of_a_pooler_and_leave_nothing_in_it(postgres):
    with PgBouncer(postgres, sessions=1) as pooler, SqlStorage(pooler.url) as first, SqlStorage(pooler.url) as second:
        orchestrators = [Lab().open(first), Lab().open(second)]
        for number in range(60):  # The second half is written by single statements.
            assert orchestrators[number < 20 and number % 2].schedule_pod(pod(f"p-{number}"))
        assert len(second.pods.list_pods()) == 60
        assert postgres.execute("SHOW statement_timeout", pooler.url) == [("0",)]
        assert postgres.execute("SELECT name FROM pg_prepared_statements", pooler.url) == []


@pytest.mark.servers
def test_timeout_applies_behind_a_pooler(postgres):
    with (
        PgBouncer(postgres, sessions=2) as pooler,
        SqlStorage(pooler.url) as holder,
        SqlStorage(pooler.url, timeout_s=1) as waiter,
        holder.transaction(),
        pytest.raises(StoreUnavailable, match="statement timeout"),
    ):
        waiter.pods.save_pod(pod("second"))


@pytest.mark.servers
def test_every_call_of_an_outage_behind_a_pooler_is_unavailable(postgres):
    with (
        PgBouncer(postgres, sessions=1, server_login_retry=1) as pooler,
        SqlStorage(pooler.url, timeout_s=1) as storage,
        Lab().open(storage) as orchestrator,
    ):
        calls = [
            lambda: orchestrator.get_node_status("node-1"),
            lambda: orchestrator.schedule_pod(pod("web")),
            lambda: SqlStorage(pooler.url, timeout_s=1),
        ]
        messages = []
        postgres.crash()
        try:
            while not any("server login has been failing" in text for text in messages) and len(messages) < 30:
                for call in calls:
                    with pytest.raises(StoreUnavailable) as raised:
                        call()
                    messages.append(str(raised.value))
        finally:
            postgres.start()
        assert any("server login has been failing" in text for text in messages)

        def schedule():
            with suppress(StoreUnavailable):
                return orchestrator.schedule_pod(pod("web"))

        wait_until(schedule, "the end of the outage")


@pytest.mark.servers
@pytest.mark.parametrize(
    ("options", "cause"),
    [({"query_wait_timeout": 0.2}, "query_wait_timeout"), ({"max_client_conn": 1}, "no more connections allowed")],
)
def test_full_pooler_is_unavailable(postgres, options, cause):
    with PgBouncer(postgres, sessions=1, **options) as pooler, psycopg.connect(pooler.url) as other:
        other.execute("SELECT 1")  # Its transaction holds the only session.
        with pytest.raises(StoreUnavailable, match=cause):
            SqlStorage(pooler.url)


@pytest.mark.servers
def test_wrong_settings_of_a_pooler_are_no_outage(postgres):
    with PgBouncer(postgres, sessions=1, pool_mode="statement") as pooler:
        with pytest.raises(StoreError, match="pool_mode to transaction") as raised:
            SqlStorage(pooler.url)
        assert not isinstance(raised.value, StoreUnavailable)
        with pytest.raises(AccessDenied):
            SqlStorage(pooler.url.replace("@", "-wrong@"))


def test_sqlite_needs_no_returning_clause(sqlite_url):
    statements = []
    with SqlStorage(sqlite_url) as storage:
        sa.event.listen(storage._engine, "before_cursor_execute", lambda *call: statements.append(call[2]))
        storage.pods.save_pod(pod("web"))
        assert [storage.open_objects().advance(1) for _ in range(2)] == [True, False]
    assert any("UPDATE" in text for text in statements)
    assert not any("RETURNING" in text for text in statements)


def test_sqlite_without_upsert_is_rejected(sqlite_url, monkeypatch):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 22, 0))
    with pytest.raises(StoreError, match=r"needs 3\.24 or later"):
        SqlStorage(sqlite_url)


@pytest.mark.long
def test_outage_is_logged_when_it_starts_and_when_it_ends(tmp_path, caplog):
    with SqlStorage(f"sqlite:///{tmp_path}/lab.db", timeout_s=0.02) as storage, Lab().open(storage) as orchestrator:
        with closing(sqlite3.connect(tmp_path / "lab.db", isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            for _ in range(3):
                orchestrator._coordinator.run_due()
        for _ in range(3):
            orchestrator._coordinator.run_due()
    assert_one_outage(caplog)


@pytest.mark.servers
def test_background_thread_continues_after_a_database_crash(postgres, postgres_url, caplog, monkeypatch):
    monkeypatch.setattr("k8slab.orchestrator.facade.INTERVAL_S", 0.05)
    with SqlStorage(postgres_url) as storage, KubernetesOrchestrator(storage=storage) as orchestrator:
        postgres.crash()
        try:
            wait_until(lambda: caplog.records, "the first line")
        finally:
            postgres.start()
        wait_until(lambda: "usable again after" in caplog.text, "the second line")
        orchestrator.apply("web", pod("web"))
        wait_until(lambda: orchestrator.rollout_status("web").state == "complete", "the pod")
    assert_one_outage(caplog)


def assert_one_outage(caplog):
    start, end = (record for record in caplog.records if record.levelno >= logging.WARNING)
    assert start.message.startswith("the controllers are paused until the database is usable again: ")
    assert end.message.startswith("the database is usable again after")
    assert not start.exc_info
