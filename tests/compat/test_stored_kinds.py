"""The kinds of stored objects and the Raft commands change only together with the version of their format.

An earlier release may skip what it does not know, and then misreads the file. For a new version, add an entry to
`stored_kinds.json`. Never change the entry of a released one.
"""

import json
from pathlib import Path

import pytest

from k8slab.application.raft.commands import SNAPSHOT_FORMAT
from k8slab.domain.raft.errors import IncompatibleLog
from k8slab.infrastructure import SqlStorage
from k8slab.infrastructure.raft.sqlite_log_store import FORMAT_VERSION
from k8slab.infrastructure.sql import cache, schema
from k8slab.simulation import Namespace
from tests.support.orchestrator.durable import Lab
from tests.support.orchestrator.orchestrators import Trio, pod

RECORDED = json.loads(Path(__file__).with_name("stored_kinds.json").read_bytes())


def test_kinds_in_a_database_are_those_of_its_format(tmp_path):
    with SqlStorage(f"sqlite:///{tmp_path}/lab.db") as storage, Lab().open(storage) as service:
        kinds = [cache.POD, cache.NODE, *(part.kind for part in service._coordinator.parts)]
    assert sorted(kinds) == RECORDED["database"][str(schema.FORMAT)]


def test_commands_and_kinds_in_a_raft_log_are_those_of_its_formats():
    leader = Trio(namespaces=[Namespace()]).members["a"]
    leader.consensus.conduct_election()
    leader.heal_as_kubernetes()
    commands = leader._coordinator.commands
    assert sorted(commands._handlers) == RECORDED["log"][str(FORMAT_VERSION)]
    assert sorted(commands._parts) == RECORDED["snapshot"][str(SNAPSHOT_FORMAT)]


def restarted_from_a_snapshot(trio):
    trio.members["a"].consensus.conduct_election()
    trio.members["a"].schedule_pod(pod("p"))
    trio.members["a"].get_cluster_stats()
    trio.kill("a")
    trio.options.pop("namespaces", None)
    trio.start("a")
    return trio.members["a"].get_pod_status("p")


@pytest.mark.long
def test_member_refuses_a_snapshot_with_an_unknown_kind():
    trio = Trio(snapshot_every=1)
    trio.members["a"]._coordinator.commands.keep("Gadget", dict, dict)
    with pytest.raises(IncompatibleLog, match="snapshot has the kind 'Gadget', which is unknown"):
        restarted_from_a_snapshot(trio)


def test_member_without_quotas_opens_a_snapshot_that_had_them():
    assert restarted_from_a_snapshot(Trio(snapshot_every=1, namespaces=[Namespace()])).node_id == "node-1"
