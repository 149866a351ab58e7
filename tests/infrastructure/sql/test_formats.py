"""Databases of every released format must open whole.

Never change a file in `formats`. For a new format, add one with `python -m tests.infrastructure.sql.test_formats FILE`.
"""

import shutil
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

import pytest
import sqlalchemy as sa
from alembic import command
from alembic.autogenerate import compare_metadata
from alembic.config import Config
from alembic.migration import MigrationContext
from alembic.script import ScriptDirectory

from k8slab import AutoScalingConfig, NodeState, PodPhase, ScalingDirection
from k8slab.infrastructure import SqlStorage
from k8slab.infrastructure.sql import schema
from k8slab.simulation import HorizontalAutoscaler, ThresholdAutoscaler
from tests.support.orchestrator.clusters import deployment, node
from tests.support.orchestrator.durable import PROBES, Lab, pod
from tests.support.paths import ROOT

FORMATS = ROOT / "tests/infrastructure/sql/formats"
# Release 0.8.0 added kinds of objects to format 4, which 0.7.0 skips.
FILES = sorted([*((number, f"format-{number}") for number in range(1, schema.FORMAT + 1)), (4, "format-4-0.8.0")])
RECORDED_UNTIL_S = 90
GPU = "nvidia.com/gpu"


def record(file):
    """Write a database with objects of every kind."""
    lab = Lab()
    with SqlStorage(f"sqlite:///{file}") as storage, lab.open(storage, resources=[GPU]) as orchestrator:
        orchestrator.deploy("web", pod("web", labels={"app": "web"}, tolerations=["spot"]), 6)
        orchestrator.protect("web", "web", min_available=3)
        orchestrator.autoscale("web", HorizontalAutoscaler("web", 6, 9).hpa())
        orchestrator.configure_autoscaling(AutoScalingConfig("cart", "cart", "team", 1, 1))
        orchestrator.heal_as_kubernetes(probes={"web": PROBES})
        lab.run(orchestrator, 10)
        orchestrator.schedule_pod(pod("cart-0", namespace="team"))
        orchestrator.schedule_pod(pod("deleted"))
        orchestrator.pods.delete_pod("deleted")
        lab.health.silence("node-3")
        lab.health.report_failure("web-1")
        lab.run(orchestrator, RECORDED_UNTIL_S - 15)
        orchestrator.drain("node-1")
        orchestrator.fail_probes("web-4")
        orchestrator.evict("cart-0")
        lab.run(orchestrator, 5)
        orchestrator.deploy("api", pod("api"), 2)
        orchestrator.protect("api", "api", max_unavailable=1)
        orchestrator.step()
        orchestrator.evict("api-0")
        orchestrator.add_node(node("gpus", {GPU: 2}, pool="gpu") | {"spec": {"taints": [{"key": "gpu"}]}})
        on_gpus = {"nodeSelector": {"pool": "gpu"}, "tolerations": [{"key": "gpu", "operator": "Exists"}]}
        for cpu in (1, 2):
            orchestrator.apply(deployment("train", cpu, {GPU: 1}, on_gpus))
            orchestrator.step()
        orchestrator.autoscale(HorizontalAutoscaler("train", 1, 1))
        orchestrator.autoscale(ThresholdAutoscaler("api", 2, 3))
        orchestrator.set_load("api", 10)
        orchestrator.add_node(node("own") | {"spec": {"unschedulable": True}}, heartbeats=False)
        orchestrator.deploy("idle", pod("idle"))
        orchestrator.autoscaler.scale_deployment(AutoScalingConfig("idle", "idle", "default"), ScalingDirection.DOWN)


def rows_of(file, table):
    with closing(sqlite3.connect(f"file:{file}?immutable=1", uri=True)) as connection:
        connection.row_factory = sqlite3.Row
        return [dict(row) for row in connection.execute(f"SELECT * FROM {table}")]


def install(file, url):
    """Put the content of a recorded file into an empty database."""
    if url.startswith("sqlite"):
        shutil.copyfile(file, url.removeprefix("sqlite:///"))
        return
    (version,) = rows_of(file, schema.VERSION_TABLE)
    with sa.create_engine(url.replace(":", "+psycopg:", 1), poolclass=sa.NullPool).begin() as connection:
        config = Config(attributes={"connection": connection, "version_table": schema.VERSION_TABLE})
        config.set_main_option("script_location", "k8slab.infrastructure.sql:migrations")
        command.upgrade(config, version["version_num"])
        tables = sa.MetaData()
        tables.reflect(connection)
        for name, table in tables.tables.items():
            connection.execute(table.delete())
            connection.execute(table.insert(), rows_of(file, name))


@pytest.mark.long
@pytest.mark.parametrize(("number", "stem"), FILES)
def test_released_format_opens_and_continues(url, number, stem):
    install(FORMATS / f"{stem}.db", url)
    lab = Lab()
    lab.clock.advance(RECORDED_UNTIL_S)
    lab.health.silence("node-3")
    with SqlStorage(url) as storage, lab.open(storage) as orchestrator:
        web = orchestrator.get_pod_status("web-1")
        assert (web.node_id, web.phase, web.restart_count, web.tolerations) == ("node-2", PodPhase.RUNNING, 1, ["spot"])
        states = [one.state for one in orchestrator.nodes.list_nodes()[:3]]
        assert states == [NodeState.CORDONED, NodeState.READY, NodeState.UNKNOWN]
        assert orchestrator.get_pod_status("deleted") is None
        assert orchestrator.quotas("team")[0].used == {"requests.cpu": 0.5}
        assert orchestrator.get_healing_events()[0].pod_id == "web-1"
        assert [config.config_id for config in orchestrator.autoscaler.configs] == ["cart"]
        assert not orchestrator.evict("web-1")
        lab.run(orchestrator, 400)
        assert "AbleToScale" in orchestrator.autoscaler_conditions("web")
        assert orchestrator.get_pod_status("web-4").restart_count == 1
        assert orchestrator.get_node_status("node-1").pods == []
        assert len([name for name in orchestrator.get_node_status("node-2").pods if "web" in name]) == 6
        if number >= 2:
            assert orchestrator.rollout_status("train")[:2] == ("complete", "2")
            assert orchestrator.get_node_status("gpus").pods == ["train-1"]
        if number >= 4:
            assert orchestrator.rollout_status("api").ready == 3


def test_latest_file_has_every_kind_of_object(sqlite_url):
    kinds = {row["kind"] for row in rows_of(FORMATS / f"{FILES[-1][1]}.db", "k8slab_objects") if row["body"]}
    with SqlStorage(sqlite_url) as storage:
        parts = Lab().open(storage)._coordinator.parts
    assert {part.kind for part in parts if not part.kind.startswith("TableRow/")} - kinds == set()


def test_migrations_produce_the_declared_tables(sqlite_url):
    assert ScriptDirectory(Path(schema.__file__).with_name("migrations")).get_current_head() == str(schema.FORMAT)
    SqlStorage(sqlite_url).close()
    with sa.create_engine(sqlite_url, poolclass=sa.NullPool).connect() as connection:
        context = MigrationContext.configure(connection, opts={"version_table": schema.VERSION_TABLE})
        assert compare_metadata(context, schema.METADATA) == []


if __name__ == "__main__":
    record(sys.argv[1])
