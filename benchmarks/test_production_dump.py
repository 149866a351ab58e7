"""Each what-if question about a production-like dump, against `json.loads` of the same file."""

import json
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest

import k8slab
from benchmarks.figures import publish_question
from benchmarks.generated import ZONES
from benchmarks.measuring import cpu_seconds
from benchmarks.production_dump import production_dump, write_dump
from benchmarks.sizes import SMALL, check_answer, sized
from k8slab._collector import gc_paused
from tests.support.kubernetes.cluster_objects import manifest, pod_spec

pytestmark = [pytest.mark.published, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]

NODES: Final = sized(300, 3)
WARM_UP_NODES: Final = 15
NEW_REPLICAS: Final = 6


def drain(cluster: k8slab.ClusterWhatIf) -> list[Any]:
    answer = cluster.drain("node-1")
    assert set(answer.moved["from_node"]) == {"node-1"}
    return [answer.pods, answer.findings]


def drain_with_outage(cluster: k8slab.ClusterWhatIf) -> list[Any]:
    """Drain the nodes of a workload that has at most two pods and no budget."""
    pods = cluster.cluster.bound
    apps = pods.labels["app"].to_array()
    with_budget = {budget.name for budget in cluster.cluster.objects.budgets}
    app = next(name for name, count in Counter(apps).items() if count <= 2 and name not in with_budget)
    answer = cluster.drain(sorted(set(cluster.cluster.names.take(cluster.cluster.bound_node[apps == app]))))
    assert (answer.findings["remedy"] != "").any()
    return [answer.pods, answer.findings]


def apply(cluster: k8slab.ClusterWhatIf) -> list[Any]:
    template = pod_spec("500m", limits={"memory": "1Gi"})  # The default of a limit range would be below the request.
    answer = cluster.apply(manifest("Deployment", "new", template, "team-0", replicas=NEW_REPLICAS))
    assert answer.summary["scheduled"] == NEW_REPLICAS
    return [answer.pods, answer.findings]


def lose_any_node(cluster: k8slab.ClusterWhatIf) -> list[Any]:
    answer = cluster.lose_any("node")
    assert len(answer.losses) == len(cluster.cluster)
    assert answer.losses["moved_pods"].sum() > len(cluster.cluster)
    return [answer.losses, answer.findings]


def upgrade(cluster: k8slab.ClusterWhatIf) -> list[Any]:
    answer = cluster.drain(list(cluster.cluster.names), one_by_one=True, uncordon=True)
    assert SMALL or not answer.stopped_at
    assert len(answer.moved) > len(cluster.cluster)
    return [answer.pods, answer.findings]


def lose_zone(cluster: k8slab.ClusterWhatIf) -> list[Any]:
    answer = cluster.lose_zone(ZONES[0])
    assert (answer.findings["remedy"] != "").any()
    return [answer.pods, answer.findings]


def consolidate(cluster: k8slab.ClusterWhatIf) -> list[Any]:
    answer = cluster.consolidate()
    assert answer.ok
    return [str(answer.summary)]


class Case(NamedTuple):
    """A row of the page. `limit` is a multiple of the time of `json.loads`."""

    title: str
    ask: Callable[[k8slab.ClusterWhatIf], list[Any]]
    limit: float


CASES: Final = {
    "drain": Case("drain one node, with remedies", drain, 0.4),
    "apply": Case("apply one Deployment", apply, 0.4),
    "lose-any": Case("lose any node", lose_any_node, 15),
    "upgrade": Case("upgrade all nodes one by one, with remedies", upgrade, 14),
    "lose-zone": Case("lose a zone, with remedies", lose_zone, 10),
    "consolidate": Case("consolidate, with the verification", consolidate, 30),
}

CASES_WITH_QUOTAS: Final = {
    "drain": Case("drain one node, with quotas", drain, 0.4),
    "outage": Case("drain two nodes and test a remedy, with quotas", drain_with_outage, 1),
    "apply": Case("apply one Deployment, with quotas", apply, 0.4),
}


class Loaded(NamedTuple):
    cluster: k8slab.ClusterWhatIf
    load_s: float
    parse_s: float


def measure_loading(folder: Path, *, quotas: bool) -> Loaded:
    path = write_dump(folder / "dump.json", production_dump(NODES, quotas=quotas, small_pods=quotas))
    text = path.read_bytes()
    with gc_paused():
        _, parse_s = cpu_seconds(lambda: len(json.loads(text)))
    cluster, load_s = cpu_seconds(lambda: k8slab.ClusterWhatIf(path, progress=False), rounds=1)
    path.unlink()
    return Loaded(cluster, load_s, parse_s)


@pytest.fixture(scope="module")
def loaded(tmp_path_factory: pytest.TempPathFactory) -> Loaded:
    return measure_loading(tmp_path_factory.mktemp("dump"), quotas=False)


@pytest.fixture(scope="module")
def with_quotas(tmp_path_factory: pytest.TempPathFactory) -> Loaded:
    return measure_loading(tmp_path_factory.mktemp("dump"), quotas=True)


def publish(title: str, seconds: float, parse_s: float, limit: float) -> None:
    publish_question(title[0].upper() + title[1:], seconds, parse_s, limit=limit)


def test_loading(loaded: Loaded) -> None:
    assert len(loaded.cluster.cluster.bound) > 15 * NODES
    check_answer(len(loaded.cluster.cluster.bound))
    publish("load and settle", loaded.load_s, loaded.parse_s, limit=6)


def test_loading_with_quotas_and_small_pods(with_quotas: Loaded) -> None:
    loaded = with_quotas
    assert len(loaded.cluster.cluster.bound) > 25 * NODES
    check_answer(len(loaded.cluster.cluster.bound))
    publish("load and settle, with quotas, limit ranges and small pods", loaded.load_s, loaded.parse_s, limit=6)


@pytest.mark.parametrize("name", CASES)
def test_question(loaded: Loaded, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    measure_question(loaded, CASES[name], monkeypatch)


@pytest.mark.parametrize("name", CASES_WITH_QUOTAS)
def test_question_with_quotas(with_quotas: Loaded, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    measure_question(with_quotas, CASES_WITH_QUOTAS[name], monkeypatch)


def measure_question(loaded: Loaded, case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    # A small cluster would be simulated in several orders, which the full size is not.
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)
    monkeypatch.setattr("k8slab.operations.plans.commands.rehearsal._SHUFFLED_ORDERS", 0)
    if not SMALL:
        case.ask(k8slab.ClusterWhatIf(production_dump(WARM_UP_NODES), progress=False))  # loads the kernels
    vars(loaded.cluster).pop("_forks", None)  # Each question is the first one after loading.
    answer, seconds = cpu_seconds(lambda: case.ask(loaded.cluster), rounds=1)
    check_answer(*answer)
    publish(case.title, seconds, loaded.parse_s, case.limit)
