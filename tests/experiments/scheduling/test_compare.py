"""`compare`: paired runs, reproducibility, summaries, partial results and progress display."""

import itertools
import json
import re
import warnings
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis import check_frame, imbalance_percent, stranded
from k8slab.domain.cluster.pod_spec import NodeTerm, Requirement, SpreadConstraint
from k8slab.errors import InputError, Interrupted, OutputError, PluginError, UnknownName
from k8slab.experiments import manifest as manifests
from k8slab.experiments import progress
from k8slab.experiments.scheduling.compare import compare, rerun
from k8slab.experiments.scheduling.comparison import Comparison
from k8slab.experiments.scheduling.orders import arrival_order
from k8slab.kernels._numba import compile_notice
from k8slab.policies import Policy, plugins
from k8slab.policies.preemption import DefaultPreemption
from tests.support.answers import finding, findings

POLICIES = ("kube-default", "best-fit", "first-fit")


@pytest.fixture(scope="module")
def cluster() -> k8slab.Cluster:
    return k8slab.Cluster.synthetic(12, seed=3)


@pytest.fixture(scope="module")
def workload() -> k8slab.Workload:
    """Return more pods than fit, so that the policies differ."""
    return k8slab.Workload.synthetic(240, classes=20, seed=3)


@pytest.fixture(scope="module")
def comparison(cluster: k8slab.Cluster, workload: k8slab.Workload) -> Comparison:
    return compare(cluster, workload, POLICIES, range(8), progress=False)


# --- runs


@pytest.mark.long
def test_frames_match_their_schemas(comparison: Comparison) -> None:
    check_frame("comparison.frame", comparison.frame)
    check_frame("comparison.curves", comparison.curves)
    check_frame("comparison.summary", comparison.summary())
    check_frame("comparison.differences", comparison.differences())


@pytest.mark.long
def test_many_small_runs_use_compiled_kernels(comparison: Comparison) -> None:
    assert set(comparison.frame["path"]) == {"auto"}
    many = compare(comparison.cluster, comparison.workload, ["best-fit"], range(140), progress=False)
    assert set(many.frame["path"]) <= {"tree", "groups", "scan"}
    few = compare(comparison.cluster, comparison.workload, ["best-fit"], range(2), progress=False)
    assert set(few.frame["path"]) == {"stepwise"}
    rows = comparison.frame.query("policy == 'best-fit' and seed < 2").reset_index(drop=True)
    pd.testing.assert_frame_equal(few.frame.drop(columns="path"), rows.drop(columns="path"))


@pytest.mark.long
def test_rows_are_ordered_by_policy_and_seed(comparison: Comparison) -> None:
    assert list(zip(comparison.frame["policy"], comparison.frame["seed"], strict=True)) == [
        (policy, seed) for policy in POLICIES for seed in range(8)
    ]


@pytest.mark.long
def test_arrival_order_depends_on_the_seed_but_not_the_policy(comparison: Comparison) -> None:
    orders = {(policy, seed): comparison.placement(policy, seed).arrival for policy in POLICIES for seed in (0, 1)}
    for seed in (0, 1):
        assert np.array_equal(orders["best-fit", seed], orders["first-fit", seed])
    assert not np.array_equal(orders["best-fit", 0], orders["best-fit", 1])


@pytest.mark.parametrize("pods", [0, 1, 2, 1000])
def test_arrival_order_is_a_permutation(pods: int) -> None:
    assert sorted(arrival_order(pods, 5).tolist()) == list(range(pods))


def test_arrival_order_stays_the_same_across_versions() -> None:
    assert arrival_order(8, 0).tolist() == [3, 2, 1, 6, 0, 7, 4, 5]


@pytest.mark.long
@pytest.mark.parametrize(("policy", "seed"), [*itertools.product(POLICIES, (0, 7))])
def test_row_matches_its_placement(comparison: Comparison, policy: str, seed: int) -> None:
    placement = comparison.placement(policy, seed)
    frame = comparison.frame
    row = frame[(frame["policy"] == policy) & (frame["seed"] == seed)].iloc[0]
    assert row["placed"] == placement.placed
    assert row["placed_percent"] == pytest.approx(100 * placement.placed / 240)
    for resource, percent in placement.allocated_percent().items():
        assert row[f"{resource}_allocated_percent"] == pytest.approx(percent, abs=1e-6)
        lost = stranded(placement)[f"{resource}_stranded_{'milli' if resource == 'cpu' else 'bytes'}"].sum()
        whole = int(comparison.cluster.totals()[comparison.cluster.schema.index(resource)])
        assert row[f"stranded_{resource}_percent"] == pytest.approx(100 * lost / whole, abs=1e-6)
    assert row["imbalance_percent"] == pytest.approx(imbalance_percent(placement), abs=1e-6)
    assert row["nodes_used"] == len({node for node in placement.node_rows.tolist() if node >= 0})


def naive_curve(placement: k8slab.Placement, resource: str, tight: str) -> Iterator[tuple[float, float]]:
    """Yield (arrived, allocated) in percent after each arrival."""
    schema = placement.workload.schema
    capacity = placement.cluster.totals()
    arrived = allocated = 0
    yield 0.0, 0.0
    for came, pod in enumerate(placement.arrival.tolist(), start=1):
        arrived += int(placement.workload.requests[pod, schema.index(tight)])
        if placement.node_rows[pod] >= 0:
            allocated += int(placement.workload.requests[pod, schema.index(resource)])
        for gone in () if placement.departures is None else np.flatnonzero(placement.departures == came).tolist():
            if placement.node_rows[gone] >= 0:
                allocated -= int(placement.workload.requests[gone, schema.index(resource)])
        yield 100 * arrived / capacity[schema.index(tight)], 100 * allocated / capacity[schema.index(resource)]


@pytest.mark.long
@pytest.mark.parametrize("resource", ["cpu", "memory"])
def test_curve_matches_its_placement(comparison: Comparison, resource: str) -> None:
    curves = comparison.curves
    found = curves[(curves["policy"] == "best-fit") & (curves["seed"] == 2)]
    reference = list(naive_curve(comparison.placement("best-fit", 2), resource, comparison.dominant))
    points = np.interp(found["arrived_percent"], *zip(*reference, strict=True))
    assert found[f"{resource}_allocated_percent"].to_numpy() == pytest.approx(points, abs=1e-5)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize("order", ["shuffled", "given"])
def test_departures_are_relative_to_the_arrival_order(
    cluster: k8slab.Cluster, workload: k8slab.Workload, tmp_path: Path, order: str
) -> None:
    """In any order, two thirds of the pods leave after 60 more arrivals, and the others stay."""
    number = np.arange(len(workload))
    leaves = (number % 3 > 0) & (number + 60 < len(workload))
    departures = np.where(leaves, number + 60, -1)
    result = compare(
        cluster, workload, ["best-fit", "first-fit"], range(3), order=order, departures=departures, progress=False
    )
    for seed in range(3):
        rows = arrival_order(len(workload), seed) if order == "shuffled" else number
        left = {int(row): came + 60 for came, row in enumerate(rows) if leaves[row] and came + 60 < len(workload)}
        reference = k8slab.schedule(
            cluster, workload, "best-fit", seed=seed, order=rows, departures=[left.get(row, -1) for row in number]
        )
        placement = result.placement("best-fit", seed)
        assert placement.node_rows.tolist() == reference.node_rows.tolist()
        assert placement.departures is not None
        assert {row: when for row, when in enumerate(placement.departures.tolist()) if when >= 0} == left
        row = result.frame[(result.frame["policy"] == "best-fit") & (result.frame["seed"] == seed)].iloc[0]
        assert row["placed"] == reference.placed
        assert row["nodes_used"] == len(set(reference.rows_at_end.tolist()) - {-1})
        curve = result.curves[(result.curves["policy"] == "best-fit") & (result.curves["seed"] == seed)]
        points = np.interp(curve["arrived_percent"], *zip(*naive_curve(reference, "cpu", result.dominant), strict=True))
        assert curve["cpu_allocated_percent"].to_numpy() == pytest.approx(points, abs=1e-5)
    result.save(tmp_path)
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        again = rerun(tmp_path / "manifest.json", cluster, workload, progress=False)
    assert again.content_hash() == result.content_hash()
    assert result.manifest()["order_rule"].endswith("each pod leaves after its given number of further arrivals")
    assert "departures=departures)" in result.to_html(tmp_path / "report.html").read_text()


def test_invalid_departures_are_rejected(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    with pytest.raises(InputError, match=r"departures\[0\] is 0, but the pod has arrival index 0"):
        compare(cluster, workload, "best-fit", [0], departures=np.zeros(len(workload), dtype=np.int64), progress=False)
    with pytest.raises(InputError, match="departures must contain one integer for each of the workload's 240 pods"):
        compare(cluster, workload, "best-fit", [0], departures=[1], progress=False)


@pytest.mark.long
def test_curves_end_at_the_final_allocation_and_share_a_grid(comparison: Comparison) -> None:
    last = comparison.curves.groupby(["policy", "seed"], sort=False).last().reset_index()
    assert last["cpu_allocated_percent"].tolist() == comparison.frame["cpu_allocated_percent"].tolist()
    grids = {tuple(run["arrived_percent"]) for _, run in comparison.curves.groupby(["policy", "seed"])}
    assert len(grids) == 1


def test_bound_pods_count_as_allocated_but_not_as_arrived() -> None:
    bound = k8slab.Workload.from_frame({"pod": ["old"], "cpu": [2], "memory": ["1Gi"]})
    nodes = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": [4, 4], "memory": ["8Gi", "8Gi"]})
    cluster = replace(nodes, bound=bound, bound_node=np.array([1]))
    new = k8slab.Workload.from_frame({"pod": ["new"], "cpu": [1], "memory": ["1Gi"]})
    result = compare(cluster, new, "first-fit", [0], progress=False)
    assert result.curves["cpu_allocated_percent"].iloc[[0, -1]].tolist() == [25.0, 37.5]
    assert result.curves["arrived_percent"].iloc[[0, -1]].tolist() == [0.0, 12.5]
    assert result.frame["nodes_used"].tolist() == [2]


def test_victims_count_as_allocated_until_preempted() -> None:
    one = [4000, 2**30, 1]
    nodes = k8slab.Cluster.of(["a"], [[4000], [2**33], [110]])
    cluster = replace(nodes, bound=k8slab.Workload.of(["old"], [one]), bound_node=np.array([0]))
    new = k8slab.Workload.of(["new", "newer"], [one, one], priority=np.array([5, 9]))
    result = compare(cluster, new, "kube-default", [0], order="given", progress=False)
    assert len(result.placement("kube-default", 0).evictions) == 2
    assert set(result.curves["cpu_allocated_percent"]) == {100.0}


# --- reproducibility


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("workers", [1, 5])
def test_result_does_not_depend_on_the_worker_count(comparison: Comparison, workers: int) -> None:
    again = compare(comparison.cluster, comparison.workload, POLICIES, range(8), workers=workers, progress=False)
    assert again.content_hash() == comparison.content_hash()
    assert again.frame.to_csv() == comparison.frame.to_csv()
    assert again.curves.to_csv() == comparison.curves.to_csv()


@pytest.mark.long
def test_rerun_reproduces_identical_files(comparison: Comparison, tmp_path: Path) -> None:
    comparison.save(tmp_path)
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        again = rerun(tmp_path / "manifest.json", comparison.cluster, comparison.workload, progress=False)
    assert again.content_hash() == comparison.content_hash()
    assert again.manifest() == comparison.manifest()
    for result, folder in ((comparison, "first"), (again, "again")):
        result.save(tmp_path / folder)
    written = sorted(path.name for path in (tmp_path / "first").iterdir())
    assert written == [
        "curves.csv",
        "differences.csv",
        "inputs.zip",
        "manifest.json",
        "result.json",
        "runs.csv",
        "summary.csv",
    ]
    for name in written:
        assert (tmp_path / "again" / name).read_bytes() == (tmp_path / "first" / name).read_bytes(), name


@pytest.mark.long
def test_manifest_keeps_arguments_and_order(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    policies = [
        k8slab.policy("requested-to-capacity", shape=[(0, 0), (50, 10)]),
        k8slab.policy("best-fit", resources={"cpu": 3, "memory": 1}).with_ties("random"),
    ]
    first = compare(cluster, workload, policies, [4, 2], order="given", baseline="best-fit", progress=False)
    again = rerun(json.loads(json.dumps(first.manifest())), cluster, workload, progress=False)
    assert again.content_hash() == first.content_hash()
    assert (again.order, again.baseline, again.seeds) == ("given", "best-fit", (4, 2))


@pytest.mark.long
def test_manifest_rebuilds_every_shipped_score() -> None:
    for make in plugins.SHIPPED_SCORES:
        entry = manifests.describe_policy(k8slab.policy("first-fit").with_score(make()))
        assert manifests.custom_plugins(entry) == []
        assert manifests._rebuild_policy(entry, None).scores == ((make(), 1),)


EVERY_PLUGIN = Policy(
    "every plugin",
    "One of each, with arguments wherever it takes some.",
    (
        plugins.NodeUnschedulable(),
        plugins.NodeName(),
        plugins.TaintToleration(),
        plugins.NodeAffinity(
            (NodeTerm((Requirement("disk", "NotIn", ("hdd", "no")),)), NodeTerm(fields=(Requirement("x", "Exists"),))),
            ((7, NodeTerm((Requirement("arch", "In", ("arm64",)),))),),
        ),
        plugins.NodePorts(),
        plugins.NodeResourcesFit(ignored=("example.com/gpu",), ignored_groups=("other.org",)),
        plugins.PodTopologySpread((SpreadConstraint("rack", 2, True, None, 3, False, True),)),
        plugins.InterPodAffinity(hard_weight=7, ignore_preferred_of_existing=True),
    ),
    (
        (plugins.TaintToleration(), 3),
        (plugins.NodeResourcesFit(plugins.RequestedToCapacityRatio({"memory": 1, "cpu": 2}, ((0, 0), (9, 7)))), 2.5),
        (plugins.BalancedAllocation({"memory": 1, "cpu": 1}), 1),
        (plugins.LeastAllocated({"cpu": 3}), 1),
        (plugins.MostAllocated(), 1),
        (plugins.NodeAffinity(added_required=()), 1),
        (plugins.PodTopologySpread(()), 1),
        (plugins.InterPodAffinity(), 1),
        (plugins.ImageLocality(), 1),
        (plugins.BestFit(), 1),
        (plugins.WorstFit({"cpu": 1}), 1),
        (plugins.DotProduct(), 1),
    ),
    "random",
    DefaultPreemption(candidate_percent=20, candidates=7),
)


@pytest.mark.parametrize("name", ["every plugin", *k8slab.policy_names()])
def test_policy_round_trips_through_the_manifest(name: str) -> None:
    policy = EVERY_PLUGIN if name == EVERY_PLUGIN.name else k8slab.policy(name)
    entry = json.loads(json.dumps(manifests.describe_policy(policy)))
    (again,) = manifests.policies({"policies": [entry]})
    assert (again.name, again.summary, again.ties) == (policy.name, policy.summary, policy.ties)
    assert (again.filters, again.scores, again.post_filter) == (policy.filters, policy.scores, policy.post_filter)
    # Resource order affects floating-point sums, but dict equality ignores it.
    ordered = [[*(getattr(score, "resources", None) or ())] for score, _ in policy.scores]
    assert [[*(getattr(score, "resources", None) or ())] for score, _ in again.scores] == ordered
    assert json.loads(json.dumps(again.arguments())) == json.loads(json.dumps(policy.arguments()))


@pytest.mark.parametrize(
    ("point", "plugin", "message"),
    [
        ("filters", {"name": "NodeResourcesFit", "strategy": "Best"}, "'Best'"),
        ("filters", {"name": "NodePorts", "port": 80}, r"NodePorts has unknown fields \['port'\]"),
        ("filters", {"name": "InterPodAffinity", "hard_weight": "1"}, "found a value of type str; expected int"),
        ("scores", {"name": "BestFit", "weight": 1, "resources": {"cpu": -1}}, "BestFit: weight of 'cpu' is -1"),
    ],
)
def test_invalid_plugin_in_a_manifest_is_rejected(point: str, plugin: dict[str, Any], message: str) -> None:
    entry = {**manifests.describe_policy(k8slab.policy("first-fit")), point: [plugin]}
    with pytest.raises(InputError, match=f"cannot build the plugin {plugin['name']!r} from the manifest: {message}"):
        manifests.policies({"policies": [entry]})


@pytest.mark.long
def test_numpy_scalars_become_plain_numbers_in_the_manifest(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    policies = [
        k8slab.policy("best-fit", resources={"cpu": np.int64(2)}).with_weight("BestFit", weight)
        for weight in (np.int64(3), np.float64(0.5))
    ]
    first = compare(cluster, workload.take(np.arange(20)), policies, [0], progress=False)
    told = [entry["scores"] for entry in first.manifest()["policies"]]
    assert told == [[{"name": "BestFit", "weight": weight, "resources": {"cpu": 2}}] for weight in (3, 0.5)]
    json.dumps(first.placement(policies[0].name, 0).manifest())
    again = rerun(first.manifest(), cluster, workload.take(np.arange(20)), progress=False)
    assert again.content_hash() == first.content_hash()


@pytest.mark.parametrize(
    "other",
    [
        replace(EVERY_PLUGIN, post_filter=None),
        replace(EVERY_PLUGIN, post_filter=DefaultPreemption()),
        EVERY_PLUGIN.without("NodePorts"),
        EVERY_PLUGIN.without("InterPodAffinity").with_filter(plugins.InterPodAffinity(hard_weight=8)),
        EVERY_PLUGIN.with_score(plugins.NodeResourcesFit(plugins.MostAllocated())),
    ],
)
def test_modified_policy_does_not_match_the_manifest(other: Policy) -> None:
    with pytest.raises(InputError, match="'every plugin' does not match the manifest"):
        manifests.policies({"policies": [manifests.describe_policy(EVERY_PLUGIN)]}, [other.renamed(EVERY_PLUGIN.name)])


def test_manifest_records_the_inputs_of_a_custom_filter() -> None:
    def filtered(key: str) -> Policy:
        @k8slab.filter_plugin(rack=k8slab.label(key))
        def racked(rack: Any, feasible: Any) -> None:
            feasible[:] = rack != None  # noqa: E711

        return k8slab.policy("first-fit").with_filter(racked).renamed("racked")

    told = manifests.describe_policy(filtered("rack"))
    assert told["filters"][-1].pop("code_sha256")
    assert told["filters"][-1] == {"name": "racked", "rack": "label('rack')"}
    with pytest.raises(InputError, match="'racked' does not match the manifest"):
        manifests.policies({"policies": [told]}, [filtered("row")])


@pytest.mark.long
def test_rerun_names_the_input_that_differs(comparison: Comparison, workload: k8slab.Workload) -> None:
    manifest = comparison.manifest()
    with pytest.raises(InputError, match="the cluster does not match the manifest: it has 13 nodes"):
        rerun(manifest, k8slab.Cluster.synthetic(13), workload)
    with pytest.raises(InputError, match="the workload does not match the manifest: it has 239 pods"):
        rerun(manifest, comparison.cluster, workload.take(np.arange(239)))


@pytest.mark.long
def test_rerun_warns_if_the_result_differs(comparison: Comparison) -> None:
    manifest = comparison.manifest()
    manifest["result"]["sha256"] = "0" * 64
    manifest["versions"]["numpy"] = "1.0"
    with pytest.warns(RuntimeWarning, match=r"numpy \S+ \(manifest: 1.0\)"):
        rerun(manifest, comparison.cluster, comparison.workload, progress=False)


@pytest.mark.parametrize("text", ["{", "[]", '{"seeds": [1]}'])
def test_rerun_rejects_an_invalid_manifest(comparison: Comparison, tmp_path: Path, text: str) -> None:
    path = tmp_path / "manifest.json"
    path.write_text(text)
    with pytest.raises(InputError, match="manifest"):
        rerun(path, comparison.cluster, comparison.workload)
    with pytest.raises(InputError, match="cannot read"):
        rerun(tmp_path / "none.json", comparison.cluster, comparison.workload)


def custom_policy(weight: float = 1) -> k8slab.Policy:
    @k8slab.score_plugin(weight=weight)
    def prefer_used(requested_cpu_milli: Any, score: Any) -> None:
        score[:] = np.where(requested_cpu_milli > 0, 100.0, 0.0)

    return k8slab.policy("kube-default").with_score(prefer_used).renamed("mine")


@pytest.mark.long
def test_rerun_requires_the_custom_policy(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    first = compare(cluster, workload, ["best-fit", custom_policy()], [0], progress=False)
    with pytest.raises(InputError, match="'mine' in the manifest uses the custom plugin 'prefer_used'"):
        rerun(first.manifest(), cluster, workload)
    with pytest.raises(InputError, match="'mine' does not match the manifest"):
        rerun(first.manifest(), cluster, workload, policies=[custom_policy(weight=2)])
    again = rerun(first.manifest(), cluster, workload, policies=[custom_policy()], progress=False)
    assert again.content_hash() == first.content_hash()


@pytest.mark.long
def test_rerun_detects_changed_plugin_code(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    first = compare(cluster, workload, [custom_policy(), "best-fit"], [0], progress=False)

    @k8slab.score_plugin
    def prefer_used(requested_cpu_milli: Any, score: Any) -> None:
        score[:] = np.where(requested_cpu_milli > 1, 100.0, 0.0)

    other = k8slab.policy("kube-default").with_score(prefer_used).renamed("mine")
    message = "'mine' does not match the manifest: the code of its plugin 'prefer_used' has changed"
    with pytest.raises(InputError, match=message):
        rerun(first.manifest(), cluster, workload, policies=[other])


# --- summaries


def test_differences_are_paired(comparison: Comparison) -> None:
    found = comparison.differences("first-fit").set_index(["policy", "metric"])
    wide = comparison.frame.pivot_table(index="seed", columns="policy", values="placed")
    mean = (wide["best-fit"] - wide["first-fit"]).mean()
    assert found.loc[("best-fit", "placed"), "difference"] == pytest.approx(mean, abs=1e-6)
    with pytest.raises(UnknownName, match="did you mean 'best-fit'"):
        comparison.differences("best-fti")


@pytest.mark.long
def test_identical_policies_tie(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    twins = [k8slab.policy("best-fit"), k8slab.policy("best-fit").renamed("twin")]
    result = compare(cluster, workload, twins, range(6), progress=False)
    assert set(result.differences()["verdict"]) == {"equal"}
    assert not result.differences()["distinguishable"].any()
    assert "is the same" in finding(result).sentences[0]


@pytest.mark.long
def test_seeds_do_not_affect_a_deterministic_policy_in_given_order(
    cluster: k8slab.Cluster, workload: k8slab.Workload
) -> None:
    result = compare(cluster, workload, ["best-fit"], range(3), order="given", progress=False)
    assert len(set(result.frame["placed"])) == 1
    assert result.placement("best-fit", 1).order is None


@pytest.mark.long
def test_answer_names_the_best_and_indistinguishable_policies() -> None:
    frame = {"gpu": {"a": 90.0, "b": 90.2, "c": 80.0}, "noise": 0.5}
    result = _comparison_with_means(frame["gpu"], noise=0.5)
    found = finding(result)
    assert (found.variant, found.baseline, found.others, found.is_best) == ("b", "c", ["a"], False)


@pytest.mark.long
def test_interrupted_comparison_uses_only_common_seeds() -> None:
    whole = _comparison_with_means({"a": 80.0, "b": 81.0}, noise=0.0)
    frame = whole.frame.copy()
    column = f"{whole.dominant}_allocated_percent"
    frame.loc[frame["seed"] == 9, column] = 99.0
    # b did not reach the seed that would have helped it equally.
    partial = replace(whole, frame=frame[(frame["policy"] == "a") | (frame["seed"] < 9)])
    assert finding(partial).means == [80, 81]
    assert "9 seeds" in partial.text
    assert set(partial.summary(column)["seeds"]) == {9}


def _comparison_with_means(means: Mapping[str, float], noise: float) -> Comparison:
    """Return a comparison whose allocations are replaced by the given means plus noise."""
    rng = np.random.default_rng(2)
    cluster, workload = k8slab.Cluster.synthetic(3), k8slab.Workload.synthetic(30)
    base = compare(
        cluster,
        workload,
        [k8slab.policy("best-fit").renamed(name) for name in means],
        range(10),
        baseline=list(means)[-1],
        progress=False,
    )
    frame = base.frame.copy()
    share = frame["policy"].map(means) + rng.normal(0.0, noise, len(frame))
    frame[f"{base.dominant}_allocated_percent"] = share
    frame["placed"] = 20
    return replace(base, frame=frame)


@pytest.mark.long
def test_answer_compares_node_counts_if_all_pods_fit() -> None:
    cluster = k8slab.Cluster.synthetic(20)
    result = compare(cluster, k8slab.Workload.synthetic(100), ["least-allocated", "best-fit"], range(6), progress=False)
    assert result.headline == "nodes_used"
    assert (finding(result).metric, finding(result).variant) == ("nodes_used", "best-fit")
    assert "Every policy places all pods." in result.text
    assert result.ranked() == ["best-fit", "least-allocated"]


def test_further_metrics_have_their_own_winners_beside_the_node_count() -> None:
    cluster = k8slab.Cluster.from_frame({"count": [4], "cpu": 8, "memory": "32Gi"})
    workload = k8slab.Workload.from_frame({"count": [4, 2], "cpu": [1, 8], "memory": "1Gi"})
    metrics = ["nodes_used", "placed", "imbalance_percent"]
    policies = ["first-fit", "best-fit", "worst-fit"]
    result = compare(cluster, workload, policies, 1, order="given", metric=metrics, workers=1, progress=False)
    nodes, placed, imbalance = findings(result)
    assert "worst-fit" not in nodes.sentences[0]  # It leaves out both large pods.
    assert (placed.variant, placed.means) == ("worst-fit", [4, 6])
    assert (imbalance.variant, imbalance.means[0]) == ("worst-fit", 0)


def test_answer_states_that_no_pod_fits() -> None:
    cluster = k8slab.Cluster.synthetic(3)
    giants = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu (cores)": [1000, 1000], "memory": ["1Gi", "1Gi"]})
    result = compare(cluster, giants, ["best-fit"], range(2), progress=False)
    assert result.frame["placed"].tolist() == [0, 0]
    assert result.answer().startswith("No policy placed any of the 2 pods")


@pytest.mark.long
def test_answer_notes_too_few_seeds(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    result = compare(cluster, workload, POLICIES, range(2), progress=False)
    assert "A significant difference needs at least 7 seeds." in result.text
    assert set(result.differences()["verdict"]) <= {"too few seeds", "equal"}


def test_workload_may_request_a_resource_that_no_node_has() -> None:
    pods = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": [1, 1], "memory": ["1Gi"] * 2, "x.org/fpga": [0, 1]})
    result = compare(k8slab.Cluster.synthetic(3), pods, ["best-fit"], [0], progress=False)
    assert result.frame["placed"].tolist() == [1]


@pytest.mark.long
def test_reprs_and_table_summarize_the_comparison(comparison: Comparison) -> None:
    html = comparison._repr_html_()
    assert "<table" in html
    assert "best-fit" in html
    assert "3 policies x 8 seeds on 12 nodes and 240 pods" in repr(comparison)
    assert comparison.table()["policy"].tolist() == comparison.ranked()


@pytest.mark.long
def test_names_are_escaped(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    result = compare(cluster, workload, k8slab.policy("best-fit").renamed("<script>"), [0], progress=False)
    assert "<script>" not in result._repr_html_()


@pytest.mark.long
def test_save_writes_all_files_or_raises_output_error(comparison: Comparison, tmp_path: Path) -> None:
    written = comparison.save(tmp_path / "deep" / "down")
    assert [path.name for path in written] == [
        "runs.csv",
        "curves.csv",
        "summary.csv",
        "differences.csv",
        "manifest.json",
    ]
    pd.testing.assert_frame_equal(pd.read_csv(written[0]), comparison.frame, check_dtype=False)
    (tmp_path / "file").write_text("")
    with pytest.raises(OutputError, match="cannot write"):
        comparison.save(tmp_path / "file")


# --- input errors and custom metrics


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"policies": ["best-fti"]}, "unknown policy 'best-fti'; did you mean 'best-fit'"),
        ({"policies": []}, "no policies"),
        ({"policies": ["best-fit", "best-fit"]}, "policy 'best-fit' is listed twice"),
        ({"policies": [7]}, "policy=7 is invalid; expected a policy name"),
        ({"seeds": []}, "no seeds"),
        ({"seeds": 0}, "seeds=0; expected an integer, 1 or more"),
        ({"seeds": [1, 1]}, "seed 1 is listed twice"),
        ({"seeds": range(10**9)}, "1,000,000,000 seeds exceed the limit"),
        ({"seeds": range(10**30)}, "seeds exceed the limit"),
        ({"seeds": itertools.count()}, "seeds exceed the limit"),
        ({"workers": 10**9}, "workers exceed the limit"),
        ({"node_order": "largest_first"}, "did you mean 'largest-first'"),
        ({"gpu_model": "pool"}, "pooled"),
        ({"seeds": [-1]}, "-1"),
        ({"seeds": [0.5]}, "0.5"),
        ({"order": "shufled"}, "unknown order 'shufled'; did you mean 'shuffled'"),
        ({"policies": ["best-fit"], "baseline": "random"}, "must be one of the policies compared"),
    ],
)
def test_invalid_arguments_are_rejected_before_the_first_run(
    cluster: k8slab.Cluster, workload: k8slab.Workload, arguments: dict[str, Any], message: str
) -> None:
    with pytest.raises(InputError, match=message) as raised:
        compare(cluster, workload, progress=False, **arguments)
    assert raised.value.partial is None


def large_placed(placement: k8slab.Placement) -> float:
    cpu = placement.workload.requests[:, 0]
    return 100.0 * float((placement.node_rows[cpu >= np.median(cpu)] >= 0).mean())


@pytest.mark.long
def test_custom_metric_appears_in_all_results(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    asked = {"metrics": {"large_placed_percent": large_placed}, "progress": False}
    result = compare(cluster, workload, ["first-fit", "worst-fit"], range(3), **asked)
    row = result.frame.iloc[-1]
    assert row["large_placed_percent"] == round(large_placed(result.placement(row["policy"], row["seed"])), 6)
    assert result.summary("large_placed_percent")["policy"].tolist() == ["first-fit", "worst-fit"]
    assert result.differences(metric="large_placed_percent")["policy"].tolist() == ["worst-fit"]
    again = rerun(result.manifest(), cluster, workload, **asked)
    assert again.content_hash() == result.content_hash()


@pytest.mark.parametrize(
    ("metrics", "error", "message"),
    [
        ({"placed": lambda placement: 1.0}, InputError, "metric 'placed' has the name of a built-in column"),
        ({"path": lambda placement: 1.0}, InputError, "metric 'path' has the name of a built-in column"),
        (
            {"mine": lambda placement: np.nan},
            PluginError,
            "metric 'mine' of first-fit with seed 0 is nan; expected a finite",
        ),
        ({"mine": lambda placement: 1 / 0}, PluginError, "metric 'mine' of first-fit with seed 0 failed: ZeroDivision"),
    ],
)
def test_invalid_custom_metric_is_rejected(
    cluster: k8slab.Cluster, workload: k8slab.Workload, metrics: Any, error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        compare(cluster, workload, ["first-fit"], [0], progress=False, metrics=metrics)


@pytest.mark.long
def test_empty_workload_or_cluster_without_capacity_is_rejected(
    cluster: k8slab.Cluster, workload: k8slab.Workload
) -> None:
    with pytest.raises(InputError, match="the workload has no pods"):
        compare(cluster, workload.take(np.arange(0)), progress=False)
    nothing = k8slab.Cluster.from_frame({"node": ["a"], "cpu": [0], "memory": [0]})
    with pytest.raises(InputError, match="the nodes have no allocatable resources"):
        compare(nothing, workload, "best-fit", [0], progress=False)
    assert k8slab.what_if(nothing, workload, {"a": {}}).frame["placed"].tolist() == [0]


# --- partial results


@pytest.mark.long
def test_interruption_keeps_finished_runs(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    seen: list[Mapping[str, Any]] = []

    def stop_after_seven(row: Mapping[str, Any]) -> None:
        seen.append(row)
        if len(seen) == 7:
            raise KeyboardInterrupt

    with pytest.raises(Interrupted, match="after 7 of 30 runs") as raised:
        compare(cluster, workload, POLICIES, range(10), progress=False, on_run=stop_after_seven)
    partial = raised.value.partial
    assert len(partial.frame) == 7
    assert sorted(map(str, partial.frame.to_dict("records"))) == sorted(map(str, seen))
    # Differences use only the seeds that every policy completed, so that they are paired.
    complete = partial.frame.groupby("seed")["policy"].nunique().eq(3).sum()
    assert complete >= 1
    assert partial.answer()
    assert len(partial.differences()) == 2 * len(partial.metrics)


def test_interruption_before_the_first_run_propagates(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    class Stopped:
        def __iter__(self) -> Iterator[int]:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        compare(cluster, workload, POLICIES, Stopped(), progress=False)


@pytest.mark.long
def test_plugin_error_keeps_finished_runs(cluster: k8slab.Cluster, workload: k8slab.Workload) -> None:
    calls = itertools.count()

    @k8slab.score_plugin
    def turns_bad(free_cpu_milli: Any, score: Any) -> None:
        score[:] = np.nan if next(calls) > 900 else 1.0

    bad = k8slab.policy("best-fit").with_score(turns_bad)
    with pytest.raises(PluginError) as raised:
        compare(cluster, workload, ["first-fit", bad], range(10), workers=1, progress=False)
    partial = raised.value.partial
    assert set(partial.frame["policy"]) == {"first-fit", bad.name}
    assert 0 < len(partial.frame) < 20


# --- progress


def test_progress_is_silent_without_a_terminal(
    capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress, "SHOW_DELAY_S", 0.0)
    with progress.progress_bar("comparing", 3) as bar:  # stderr is not a terminal here
        bar.print_message("hello")
        bar.advance()
    assert capfd.readouterr() == ("", "")


def test_progress_is_shown_on_stderr_in_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress, "SHOW_DELAY_S", 0.0)
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    with progress.progress_bar("comparing", 3) as bar:
        bar.print_message("compiling kernels")
        bar.advance(2)
    out, err = capsys.readouterr()
    assert out == ""
    assert "compiling kernels" in err
    assert "comparing" in err


def test_open_bar_announces_compilation_once(monkeypatch, capsys):
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    monkeypatch.setattr(progress, "_RichBar", MessageOnlyRenderer)
    monkeypatch.setattr(progress, "_compilation_announced", False)
    for _ in range(2):
        with progress.progress_bar("comparing", 3):
            compile_notice.notify()
            compile_notice.notify()
    assert capsys.readouterr().out == "compiling kernels for the first time (5 to 90 s, once)\n"
    compile_notice.notify()
    assert capsys.readouterr().out == ""


@pytest.mark.parametrize(
    ("options", "told"), [({}, True), ({"show": False}, False), ({"show": False, "announce": True}, True)]
)
def test_silent_bar_announces_compilation_on_stderr_if_enabled(
    options: Any, told: bool, capfd: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress, "_compilation_announced", False)
    with progress.progress_bar("comparing", 3, **options):
        compile_notice.notify()
    assert capfd.readouterr() == ("", "compiling kernels for the first time (5 to 90 s, once)\n" if told else "")


def test_bar_says_why_it_waits_until_the_kernel_is_compiled(monkeypatch):
    labels = []
    monkeypatch.setattr(progress, "SHOW_DELAY_S", 0.0)
    monkeypatch.setattr(progress, "in_notebook", lambda: True)
    monkeypatch.setattr(progress, "_NotebookLine", MessageOnlyRenderer)
    monkeypatch.setattr(MessageOnlyRenderer, "update", lambda self, done, label: labels.append(label), raising=False)
    with progress.progress_bar("simulating", 3), compile_notice.waiting():
        assert labels[-1] == "simulating (compiling kernels)"
    assert labels[-1] == "simulating"


class MessageOnlyRenderer:
    """A progress renderer that only prints messages."""

    def __init__(self, *_, **__):
        pass

    def print_message(self, message):
        print(message)

    def close(self):
        pass


@pytest.mark.long
def test_progress_is_one_updated_line_in_a_notebook(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress, "SHOW_DELAY_S", 0.0)
    monkeypatch.setattr(progress, "REDRAW_S", 0.0)
    monkeypatch.setattr(progress, "in_notebook", lambda: True)
    shown: list[str] = []

    class Line:
        def update(self, text: object, raw: bool = False) -> None:
            shown.append(repr(text))

    monkeypatch.setattr("IPython.display.display", lambda text, display_id: Line())
    with progress.progress_bar("comparing", 4) as bar:
        bar.print_message("compiling kernels")
        bar.advance(2)
    assert shown[0].startswith("comparing ███████████████░░░░░░░░░░░░░░░ 2/4, ")
    assert re.fullmatch(r"comparing: \d+ s", shown[-1]), "a blank line would stay in the notebook as an empty output"
    assert capsys.readouterr().out == "compiling kernels\n"


def test_short_work_shows_no_progress(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    with progress.progress_bar("comparing", 2) as bar:
        bar.advance(2)
    assert capsys.readouterr() == ("", "")


def test_in_notebook_is_false_under_pytest() -> None:
    assert not progress.in_notebook()


@pytest.mark.parametrize("names", [["nodes_used", "placed"], "placed", {"placed": "higher"}])
def test_names_in_place_of_custom_metrics_lead_to_the_argument_metric(names):
    with pytest.raises(InputError, match=r"pass their names as metric=\["):
        k8slab.compare(k8slab.Cluster.synthetic(2), k8slab.Workload.synthetic(2), metrics=names)
