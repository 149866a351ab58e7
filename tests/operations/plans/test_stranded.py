"""`accept` passes the pods that a loss strands with or without a plan."""

import json

import pytest
from typer.testing import CliRunner

from k8slab.cli import app as command
from k8slab.errors import InputError
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.stranded import _matches, already_stranded
from tests.support.kubernetes.packed import app, case_of, catalogue_of, objects_of, what_if
from tests.support.kubernetes.plan_text import caveat_notices

# The warnings are the notices about what a dump lacks.
pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
CASE = case_of("xxyy", app("db", 1000, "a", zone="x"), app("queue", 1000, "c", zone="y"), app("web", 500, "c"))
BOTH = ("default/db-0", "default/queue-0")


def test_pod_that_only_the_plan_strands_is_not_already_stranded():
    cluster = Settled(what_if(CASE)._baseline())
    assert already_stranded(cluster, ["default/web-0", "default/db-0"], "zone") == ["default/db-0"]


@pytest.mark.mostly_long
@pytest.mark.parametrize("settings", [{"accept": "already-stranded"}, {"accept": "a b", "survive": "node"}])
def test_invalid_accept_is_an_error(settings):
    with pytest.raises(InputError, match="accept"):
        what_if(CASE).consolidate(**settings)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("accept", "accepted"),
    [
        ("already-stranded", BOTH),
        ("ReplicaSet/db,default/queue", BOTH),
        (["replicaset/default/db"], BOTH[:1]),
        (["StatefulSet", "ReplicaSet/web"], ()),
    ],
)
def test_consolidation_is_ok_if_all_stranded_pods_are_accepted(accept, accepted):
    plan = what_if(CASE).consolidate(effort=0.1, survive="zone", accept=accept)
    assert (tuple(plan.already_stranded), plan.accepted, plan.ok) == (BOTH, accepted, accepted == BOTH)
    assert sum(notice.code == "accepts-nothing" for notice in caveat_notices(plan)) == (0 if accepted else 2)


@pytest.mark.long
def test_cheapest_nodes_are_ok_if_all_stranded_pods_are_accepted():
    plan = what_if(CASE).cheapest_nodes(catalogue_of(CASE), effort=0.1, survive="zone", accept="ReplicaSet")
    assert (sorted(plan.already_stranded), plan.ok) == (list(BOTH), True)


@pytest.mark.long
@pytest.mark.parametrize(("options", "status"), [([], 1), (["--accept", "already-stranded"], 0)])
def test_command_passes_accepted_pods(tmp_path, options, status):
    dump = tmp_path / "dump.json"
    dump.write_text(json.dumps({"kind": "List", "items": objects_of(CASE)}))
    question = ["what-if", str(dump), "--consolidate", "--survive", "zone", "--effort", "0.1", "--no-report", "--json"]
    result = CliRunner().invoke(command, [*question, *options])
    assert (result.exit_code, json.loads(result.stdout)["already_stranded"]) == (status, list(BOTH))


def test_accept_matches_the_kind_the_namespace_and_the_name():
    cluster = Settled(what_if(CASE)._baseline())

    def matching(entry):
        return [pod.name for pod in cluster.pods.values() if _matches(entry, pod, cluster)]

    assert matching("ReplicaSet/db") == matching("ReplicaSet/default/db") == ["default/db-0"]
    assert matching("ReplicaSet/other/db") == matching("StatefulSet/db") == []
