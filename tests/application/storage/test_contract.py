"""The contract of stored forms, for every controller that an orchestrator stores."""

import json
import re
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from dataclasses import fields

import numpy as np
import pytest

from k8slab import AutoScalingConfig
from k8slab.application.storage.values import RolloutProgress
from k8slab.application.workloads.rollouts import Rollout
from k8slab.domain.raft.errors import IncompatibleLog
from k8slab.infrastructure import SqlStorage
from k8slab.infrastructure.raft import codec
from k8slab.infrastructure.raft.sqlite_log_store import FORMAT_VERSION
from k8slab.infrastructure.sql import documents
from k8slab.state import ClusterState
from tests.support.orchestrator.durable import Lab, calls
from tests.support.orchestrator.orchestrators import Trio, plain, pod, replicated_state
from tests.support.paths import ROOT
from tests.support.raft.raft_logs import cause_failures, compact_and_take_snapshots, start_rollouts, trio_in

LOGS = ROOT / "tests/compat/raft_logs"
PRIVATE_NAME, CLASS_PATH = re.compile(r'"(_[a-z]\w*)"'), re.compile(r'"k8slab\.[a-z_.]+:\w+"')
# What a process on a database has in other objects, or derives when it starts.
RAFT_ONLY = {
    "ClusterState", "Entities", "DeletionTimes", "CustomDetector", "NodeLifecycle", "UnreachableNodes", "EventCounts",
}  # fmt: skip


@pytest.fixture(scope="module")
def busy(tmp_path_factory):
    """The folder of a cluster in which every controller has work, its leader, and the leader's snapshot."""
    folder = tmp_path_factory.mktemp("busy")
    with trio_in(folder, 10_000) as trio:
        cause_failures(trio)
        leader = trio.leader()
        start_rollouts(leader, "api")
        leader.add_node(leader.get_node_status("node-3"), heartbeats=False)
        leader.deploy("idle", pod("idle"))
        leader.configure_autoscaling(AutoScalingConfig("idle", "idle", "default", 0, 0))
        leader.uncordon("node-1")
        leader.scale("web", 12)
        trio.run(0.5)
        leader.drain("node-2")
        assert leader.evict("web-14")
        compact_and_take_snapshots(trio)
        snapshot = leader._coordinator.commands._take_snapshot()
    return folder, leader, snapshot


@pytest.fixture(scope="module")
def sql_parts(tmp_path_factory):
    with SqlStorage(f"sqlite:///{tmp_path_factory.mktemp('sql')}/lab.db") as storage:
        # A snapshot names its resources in the state.
        return [part for part in Lab().open(storage)._coordinator.parts if part.kind != "Resource"]


def stored_text(file):
    with closing(sqlite3.connect(f"file:{file}?immutable=1", uri=True)) as database:
        rows = database.execute("SELECT data FROM snapshot UNION SELECT data FROM entries").fetchall()
    return " ".join(data for (data,) in rows)


def restored_member(snapshot, like):
    options = like._services.options
    member = Trio(names=["a"], policy=options.policy, namespaces=options.namespaces).members["a"]
    member._coordinator.commands.restored(codec.round_trip(snapshot))
    return member


@pytest.mark.long
def test_databases_and_snapshots_hold_the_same_forms(busy, sql_parts):
    stored = busy[2]["parts"]
    assert stored.keys() - RAFT_ONLY == {part.kind for part in sql_parts}
    for part in sql_parts:
        values = stored[part.kind]
        assert values or part.kind.startswith("TableRow/"), f"the example has no {part.kind}"
        assert {type(value) for value in values.values()} <= {part.value_type}
        bodies = [json.dumps(documents.encode(value, part.kind)) for value in values.values()]
        assert not PRIVATE_NAME.search(" ".join(bodies))
        if not part.kind.startswith("TableRow/"):  # Their NaNs stay text until they are restored.
            assert documents.decode_all(bodies, list(values), part.value_type, "") == list(values.values())


@pytest.mark.long
def test_restored_member_exports_what_it_was_given(busy):
    _, leader, snapshot = busy
    assert replicated_state(restored_member(snapshot, leader)) == plain(snapshot["parts"])


@pytest.mark.long
def test_every_attribute_of_a_controller_is_restored_or_known_to_be_derived(busy):
    _, leader, snapshot = busy
    member = restored_member(snapshot, leader)
    member.get_cluster_stats()

    def attributes(orchestrator):
        live = orchestrator._services.live
        health = live.health
        controllers = (
            live.workloads,
            live.evictor,
            live.budgets,
            live.rows,
            health.monitor,
            health.lifecycle,
            health.prober,
            health.restarts,
            orchestrator.healer,
            orchestrator.autoscaler,
        )
        data = dict | list | tuple | set | int | np.ndarray
        return {
            name: plain(value)
            for controller in controllers
            for key, value in vars(controller).items()
            if isinstance(value, data) and key not in ("_reconcilers", "_watchers")
            for name in [f"{type(controller).__name__}.{key}"]
        }

    original, restored = attributes(leader), attributes(member)
    assert {name.partition(".")[2] for name in original if original[name] != restored[name]} <= {
        # A new leader finds the pods of each Deployment, and of each budget, in the state.
        "_pods",
        "_members",
        "_dirty",
        "_seen",
        "_journal_start",
        "_specs",
        "_revisions",
        "_requeue_ns",
        "_rollouts",
        "_is_protected",
        "_protected_by",
        "_matched_count",
        "_status_cache",
        "_checked_version",
        # These are restored with other sequence numbers, which only break ties.
        "_sequence",
        "_deadlines",
        "_due",
        "_plan",
        "_queues",
        # These lose their entries for nodes without pods.
        "_saved_readiness",
        "_timers",
    }


def test_every_column_and_every_field_of_a_rollout_is_stored():
    state = ClusterState()
    stored = {id(column) for column in state._stored_columns().values()}
    assert {name for name, value in vars(state).items() if id(value) not in stored} == {
        "schema",
        "lock",
        "_clock",
        "journal",
        "_objects",
        "_lowest_priority",
        "_devices",
        "_plain_specs",
        "_was_nominated",
        "_bound",
    }
    assert [field.name for field in fields(Rollout)] == [field.name for field in fields(RolloutProgress)]


@pytest.mark.long
def test_logs_name_no_private_attribute_and_no_class_path(busy):
    old = stored_text(LOGS / "format-1-failures/a.db")
    assert len(set(PRIVATE_NAME.findall(old))) > 100
    assert len(set(CLASS_PATH.findall(old))) > 24
    for file in (busy[0] / "a.db", *LOGS.glob(f"format-{FORMAT_VERSION}*/a.db")):
        text = stored_text(file)
        assert PRIVATE_NAME.findall(text) + CLASS_PATH.findall(text) == []


def test_every_stored_name_has_its_class():
    for name in " ".join(codec.STORED_TYPES.values()).split():
        assert codec._name_of(codec._class_named(name)) == name


@pytest.mark.long
def test_snapshot_of_a_later_release_stops_the_member(busy):
    _, leader, snapshot = busy
    member = restored_member({**snapshot, "format": 99}, leader)
    for _ in range(2):
        with pytest.raises(IncompatibleLog, match="format 99, from a later release"):
            member.get_pod_status("single")


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", [1, 2])
def test_member_that_restarts_from_snapshots_stays_equal_to_the_others(seed):
    lab = Lab()
    trio = Trio(snapshot_every=7, **lab.options)
    lab.health, lab.run = trio.health, lambda orchestrator, seconds: trio.run(seconds)
    leader = trio.leader()
    follower = next(name for name, member in trio.members.items() if member is not leader)
    for number, call in enumerate(calls(seed, 90, kubernetes_healing=True)):
        lab.apply(leader, call)
        if number % 40 in (10, 35):
            (trio.health.silence if number % 40 == 10 else trio.health.start_heartbeats)("node-2")
        leader.consensus.send_heartbeats()
        # A member builds the entity of a pending pod when it first reads it.
        first, second = (replicated_state(one) | {"Entities": None} for one in (trio.members[follower], leader))
        assert first == second, f"after call {number}"
        if number % 3 == 0:
            trio.kill(follower)
            trio.start(follower)


RENAMING_PROGRAM = """
import json, re, sys
from importlib.machinery import SourceFileLoader
from pathlib import Path

private = re.compile(rf"(?<![\\w'\\"])({sys.argv[1]})\\b")
get_code = SourceFileLoader.get_code

def get_renamed_code(loader, name):
    if not name.startswith(("k8slab.application", "k8slab.state", "k8slab.domain", "k8slab.infrastructure")):
        return get_code(loader, name)
    return compile(private.sub(r"\\1_renamed", loader.get_source(name)), loader.path, "exec")

SourceFileLoader.get_code = get_renamed_code
from k8slab.state import ClusterState
from tests.support.raft.raft_logs import continue_after_failures

assert hasattr(ClusterState(), "_pod_alive_renamed")
print(json.dumps([continue_after_failures(Path(folder)) for folder in sys.argv[2:]]))
"""


@pytest.mark.long
def test_renaming_private_attributes_loses_nothing(tmp_path):
    names = set(PRIVATE_NAME.findall(stored_text(LOGS / "format-1-failures/a.db")))
    folders = [shutil.copytree(folder, tmp_path / folder.name) for folder in sorted(LOGS.glob("*-failures"))]
    command = [sys.executable, "-c", RENAMING_PROGRAM, "|".join(names), *map(str, folders)]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout) == [json.loads((folder / "expected.json").read_text()) for folder in folders]
