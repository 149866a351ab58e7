"""`what_if`: equivalence with separate `schedule` calls, and input errors."""

import json
from dataclasses import replace
from typing import Any

import matplotlib as mpl
import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Workload, policy
from k8slab.errors import InputError, Interrupted, UnknownName
from k8slab.experiments.progress import ProgressBar
from k8slab.experiments.scheduling import variants as module

CLUSTER = Cluster.synthetic(30)
WORKLOAD = Workload.synthetic(600, 10, cluster=CLUSTER)
VARIANTS: dict[str, Any] = {
    "as it is": {},
    "seed 3": {"seed": 3, "ties": "random"},
    "packed": {"policy": "most-allocated"},
    "sampled": {"policy": policy("kube-default").sampled(10, at_least=5)},
    "no balance": {"weights": {"NodeResourcesBalancedAllocation": 0}},
    "more cpu": {"requests": {"cpu": 1.5}},
    "all half": {"requests": 0.5},
}


@pytest.mark.long
@pytest.mark.parametrize("workers", [1, 3])
def test_each_variant_matches_schedule(workers: int) -> None:
    order = np.random.default_rng(1).permutation(len(WORKLOAD))
    result = k8slab.what_if(CLUSTER, WORKLOAD, VARIANTS, seed=7, order=order, workers=workers)
    kube = policy("kube-default")
    cpu = WORKLOAD.schema.index("cpu")
    dearer, half = WORKLOAD.requests.copy(), WORKLOAD.requests.copy()
    dearer[:, cpu] = -(-dearer[:, cpu] * 3 // 2)
    half[:, :2] = -(-half[:, :2] // 2)
    alone: dict[str, tuple[Workload, Any, int, Any]] = {
        "as it is": (WORKLOAD, kube, 7, None),
        "seed 3": (WORKLOAD, kube, 3, "random"),
        "packed": (WORKLOAD, "most-allocated", 7, None),
        "sampled": (WORKLOAD, VARIANTS["sampled"]["policy"], 7, None),
        "no balance": (WORKLOAD, kube.with_weight("NodeResourcesBalancedAllocation", 0), 7, None),
        "more cpu": (replace(WORKLOAD, requests=dearer), kube, 7, None),
        "all half": (replace(WORKLOAD, requests=half), kube, 7, None),
    }
    for name, (workload, chosen, seed, ties) in alone.items():
        placement = k8slab.schedule(CLUSTER, workload, chosen, seed=seed, ties=ties, order=order)
        assert result[name].node_rows.tolist() == placement.node_rows.tolist(), name
    assert result.frame["variant"].tolist() == list(VARIANTS)
    assert result.frame["placed"].tolist() == [each.placed for each in result.placements.values()]
    assert result.frame["moved"][0] == 0
    assert result.frame["moved"][2] > 0


@pytest.mark.long
def test_variants_with_equal_requests_share_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[Workload] = []
    columns = module.build_columns

    def counted(cluster: Cluster, workload: Workload, order: Any) -> Any:
        made.append(workload)
        return columns(cluster, workload, order)

    monkeypatch.setattr(module, "build_columns", counted)
    k8slab.what_if(CLUSTER, WORKLOAD, {**{f"seed {i}": {"seed": i} for i in range(5)}, "half": {"requests": 0.5}})
    assert len(made) == 2
    assert made[0] is WORKLOAD


@pytest.mark.long
def test_requests_are_multiplied_exactly() -> None:
    pods = Workload.from_frame({"pod": ["a", "b"], "cpu": ["100m", "300m"], "memory_bytes": [100 * 2**20, 900]})
    cpu = {1.1: [110, 330], 5 / 3: [167, 500], 1 / 3: [34, 100], 0.07: [7, 21], 1.0001: [101, 301], 0: [0, 0]}
    result = k8slab.what_if(CLUSTER, pods, {str(factor): {"requests": {"cpu": factor}} for factor in cpu})
    assert [each.workload.requests[:, 0].tolist() for each in result.placements.values()] == list(cpu.values())
    bytes_asked = k8slab.what_if(CLUSTER, pods, {"a": {"requests": 1 / 0.9}})["a"].workload.requests[:, 1]
    assert bytes_asked.tolist() == [-(-(100 * 2**20 * 10) // 9), 1000]


@pytest.mark.long
def test_numpy_scalars_become_plain_numbers_in_the_manifest() -> None:
    factors = {"a": {"requests": {"cpu": np.int64(2)}}, "b": {"requests": np.float32(0.5)}}
    recorded = json.loads(json.dumps(k8slab.what_if(CLUSTER, WORKLOAD, factors).manifest()))["variants"]
    assert [recorded[name]["requests"] for name in factors] == [{"cpu": 2}, 0.5]


@pytest.mark.long
def test_departures_match_schedule() -> None:
    order = np.random.default_rng(2).permutation(len(WORKLOAD))
    number = np.argsort(order)
    churn = np.where(number < 300, number + 300, -1)
    variants = {name: VARIANTS[name] for name in ("as it is", "seed 3", "packed")} | {"twice": {"requests": 2}}
    result = k8slab.what_if(CLUSTER, WORKLOAD, variants, order=order, departures=churn)
    cpu = replace(WORKLOAD, requests=WORKLOAD.requests * np.array([2, 2, 1]))
    for name, workload, given in (
        ("as it is", WORKLOAD, {}),
        ("seed 3", WORKLOAD, VARIANTS["seed 3"]),
        ("packed", WORKLOAD, VARIANTS["packed"]),
        ("twice", cpu, {}),
    ):
        alone = k8slab.schedule(CLUSTER, workload, order=order, departures=churn, **given)
        assert result[name].node_rows.tolist() == alone.node_rows.tolist(), name
        assert result[name].rows_at_end.tolist() == alone.rows_at_end.tolist(), name
    assert result["twice"].node_rows.tolist() != k8slab.schedule(CLUSTER, cpu, order=order).node_rows.tolist()
    assert result.manifest()["departures"] == churn.tolist()
    with pytest.raises(InputError, match=r"departures\[0\] is 0, but the pod has arrival index"):
        k8slab.what_if(CLUSTER, WORKLOAD, variants, order=order, departures=np.zeros(len(WORKLOAD), dtype=np.int64))


@pytest.mark.long
def test_reprs_manifest_and_plot_list_the_variants() -> None:
    result = k8slab.what_if(CLUSTER, WORKLOAD, {"as it is": {}, "<more>": {"requests": 2}})
    assert repr(result) == "<WhatIf 2 variants: as it is, <more>>"
    html = result._repr_html_()
    assert "2 variants" in html
    assert "&lt;more&gt;" in html
    manifest = result.manifest()
    assert manifest["variants"]["<more>"]["requests"] == 2
    assert manifest["workload"]["pods"] == 600
    with mpl.rc_context({"backend": "agg"}):
        axes = result.plot("placed_percent")
    assert [label.get_text() for label in axes.get_yticklabels()] == ["as it is", "<more>"]


@pytest.mark.parametrize(
    ("variants", "message"),
    [
        ({}, "variants is {}; expected a non-empty mapping of names to changes"),
        ([{}], r"variants is \[{}\]; expected a non-empty mapping"),
        ({"a": 3}, "variant 'a' is 3; expected a mapping such as"),
        ({"a": {"sed": 1}}, "no change of variant 'a' 'sed'|'sed'.*did you mean 'seed'"),
        ({"a": {"requests": {"cpus": 2}}}, "'cpus'.*did you mean 'cpu'"),
        ({"a": {"requests": -1}}, "variant 'a': the cpu factor is -1; expected a number, 0 or more"),
        ({"a": {"requests": 1e30}}, "variant 'a': requests of cpu times 1e.30 reach .*; expected less than 2.53"),
        ({"a": {"weights": {"Spread": 1}}}, "'Spread'"),
        ({"a": {"weights": 3}}, "variant 'a': weights is 3; expected a mapping of score names to weights"),
        ({"a": {"weights": None}}, "variant 'a': weights is None; expected a mapping"),
        ({"a": {"policy": "best"}}, "'best'.*did you mean 'best-fit'"),
        ({"a": {"seed": -1}}, "seed=-1; expected an integer"),
    ],
)
def test_invalid_variants_are_rejected(variants: Any, message: str) -> None:
    with pytest.raises(InputError, match=message):
        k8slab.what_if(CLUSTER, WORKLOAD, variants)


@pytest.mark.long
def test_unknown_names_and_invalid_workers_are_rejected() -> None:
    result = k8slab.what_if(CLUSTER, WORKLOAD, {"half": {"requests": 0.5}})
    with pytest.raises(UnknownName, match=r"'hal'.*did you mean 'half'"):
        result["hal"]
    with pytest.raises(UnknownName, match="did you mean 'placed'"):
        result.plot("place")
    with pytest.raises(InputError, match="workers=0: expected 1 or more"):
        k8slab.what_if(CLUSTER, WORKLOAD, {"a": {}}, workers=0)


@pytest.mark.long
def test_interruption_keeps_finished_variants(monkeypatch: pytest.MonkeyPatch) -> None:
    seen: list[int] = []

    def interrupted(bar: ProgressBar) -> None:
        seen.append(1)
        if len(seen) == 2:
            raise KeyboardInterrupt

    monkeypatch.setattr(ProgressBar, "advance", interrupted)
    with pytest.raises(Interrupted, match="interrupted after 2 of 4 variants") as caught:
        k8slab.what_if(CLUSTER, WORKLOAD, {str(i): {"seed": i} for i in range(4)}, workers=1)
    assert len(caught.value.partial.placements) == 2
