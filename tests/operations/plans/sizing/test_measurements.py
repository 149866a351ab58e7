"""Every form of usage gives requests, and each has patches."""

import json
import shlex

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError
from k8slab.operations.plans.commands.steps import script
from k8slab.operations.plans.sizing.resizing import resized
from k8slab.operations.plans.sizing.rule import SizingRule
from tests.support.kubernetes.cluster_objects import running
from tests.support.simulation.measured_usage import GIB, MIB, container, deployment, node, reply, series

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
POD = "web-5c8d7-bcdf4"


def baseline_of(*objects):
    return k8slab.ClusterWhatIf([node(), *objects], progress=False)._baseline()


@pytest.fixture(scope="module")
def baseline():
    proxy = container("proxy", {"cpu": "1", "memory": "1Gi"}, {"memory": "1Gi"})
    return baseline_of(*deployment("web", containers=[container(), proxy]), *deployment("db"))


def requests_of(result):
    return result.frame[["container", "cpu_milli", "memory_bytes"]].to_numpy().tolist()


@pytest.mark.long
def test_replies_of_prometheus_give_requests_by_container_also_from_replaced_pods(baseline):
    cpu = reply(
        series([0.7, 0.1], pod="web-7f9b6-x7k2p", container="main"),
        series([0.2, 0.3], first=2, pod=POD, container="main"),
        series([0.001, 0.002], first=2, pod=POD, container="proxy"),
        series([1, 1], pod="other-0", container="main"),
    )
    result = resized(baseline, {"cpu": cpu}, SizingRule.of(margin=0.1, floor={"cpu": "10m"}))
    assert requests_of(result) == [["main", 770, GIB], ["proxy", 10, GIB]]
    assert result.measured.history is not None
    assert result.notices[-1].message.endswith("such as shop/other-0.")


@pytest.mark.long
def test_file_with_times_is_a_history(baseline, tmp_path):
    (tmp_path / "usage.csv").write_text("workload,time,cpu\ndb,0,100m\ndb,300,200m\ndb,600,900m\n")
    result = resized(baseline, tmp_path / "usage.csv", SizingRule.of(percentile=50))
    assert (requests_of(result), result.measured.history.names) == ([["main", 200, GIB]], ("db",))


def test_saved_query_without_its_resource_is_an_error(baseline, tmp_path):
    pd.Series(reply(series([1, 2], pod=POD))).to_json(tmp_path / "cpu.json")
    with pytest.raises(InputError, match="which resource"):
        resized(baseline, tmp_path / "cpu.json")


@pytest.mark.long
def test_fractions_are_replayed_as_amounts_of_the_current_requests(baseline):
    result = resized(baseline, pd.DataFrame({"workload": "web", "time": [0, 300], "cpu_fraction": [0.1, 0.25]}))
    assert result.frame["cpu_milli"].tolist() == [250, 250]
    assert result.measured.history.frame["cpu"].tolist() == [0.2, 0.5]


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize(
    ("usage", "expected"),
    [
        ({"shop/db": sim.Usage(cpu=0.25, memory=0.5)}, [250]),
        (sim.Usage(cpu=0.25), [250] * 3),
        (sim.RandomUsage(cpu=0.25, cpu_variation=0), [250] * 3),
        ("workloads", [600] * 3),
    ],
)
def test_assumed_usage_gives_requests(baseline, usage, expected):
    result = resized(baseline, usage)
    assert result.frame["cpu_milli"].tolist() == expected
    assert (result.measured.history is not None) == isinstance(usage, sim.RandomUsage)


@pytest.mark.long
def test_pod_usage_is_divided_into_whole_units_within_the_limits(baseline):
    result = resized(baseline, pd.DataFrame({"pod": [POD], "cpu": "333m", "memory": "3Gi"}))
    assert requests_of(result) == [["main", 166, 2 * GIB], ["proxy", 167, GIB]]
    _, patch, wait = script(result.steps)
    *words, body = shlex.split(patch)
    assert words == ["kubectl", "patch", "deployment/web", "-n", "shop", "-p"]
    containers = [
        {"name": "main", "resources": {"requests": {"cpu": "166m", "memory": "2Gi"}}},
        {"name": "proxy", "resources": {"requests": {"cpu": "167m"}}},
    ]
    assert json.loads(body) == {"spec": {"template": {"spec": {"containers": containers}}}}
    assert wait == "kubectl rollout status deployment/web -n shop --timeout=30m"


@pytest.mark.long
def test_sidecar_is_resized_and_an_init_container_is_not():
    sidecar = container("proxy") | {"restartPolicy": "Always"}
    spec = {"containers": [container()], "initContainers": [container("setup"), sidecar]}
    usage = pd.DataFrame({"workload": "db", "container": ["setup", "proxy"], "memory": "5Mi"})
    result = resized(baseline_of(*running("StatefulSet", "db", ["ash"], spec)), usage)
    assert requests_of(result) == [["proxy", 1000, 5 * MIB]]
    assert result.steps[0].patch["spec"]["template"]["spec"] == {
        "initContainers": [{"name": "proxy", "resources": {"requests": {"memory": "5Mi"}}}]
    }


@pytest.mark.long
def test_what_no_patch_changes_is_left_to_the_operator():
    web = deployment("web")
    web[-1]["spec"]["containers"] = [container(), container("istio-proxy")]
    held = running("StatefulSet", "db", ["ash"], updateStrategy={"type": "OnDelete"})
    usage = pd.DataFrame({"workload": ["web", "db", "report"], "cpu": "200m"})
    result = resized(baseline_of(*web, *held, *running("Job", "report", ["ash"])), usage)
    lines = script(result.steps)[1:]
    assert [line.split()[1] for line in lines] == ["patch", "rollout"]
    assert "istio-proxy" not in lines[0]
    assert result.left_alone["reason"].tolist() == ["injected container", *["no automatic rollout"] * 2]


def test_rule_does_not_apply_to_a_vpa_or_without_requests(baseline):
    with pytest.raises(InputError, match="apply to usage"):
        resized(baseline, "vpa", SizingRule.of(margin=0.1))
    with pytest.raises(InputError, match="require requests"):
        k8slab.ClusterWhatIf([node()], progress=False).consolidate(percentile=95)
