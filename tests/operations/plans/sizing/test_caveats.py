"""New requests name their side effects, and the usage that cannot support them."""

import pandas as pd
import pytest

import k8slab
from k8slab.operations.plans.sizing.resizing import resized
from tests.support.simulation.measured_usage import GIB, autoscaler, container, deployment, item, node, reply, series

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
POD = "web-5c8d7-bcdf4"
WHOLE = {"cpu": "1", "memory": "1Gi"}
HALF = pd.DataFrame({"workload": ["web"], "cpu": "500m"})


def codes(objects, usage):
    """Return the codes of the caveats, and of the reasons why a plan is not confirmed."""
    found = resized(k8slab.ClusterWhatIf([node(), *objects], progress=False)._baseline(), usage)
    notices = {notice.code for notice in found.notices} - {"usage-as-requests", "single-sample"}
    return notices, {notice.code for notice in found.measured.unevaluated}


@pytest.mark.long
@pytest.mark.parametrize(("limits", "expected"), [(WHOLE, {"qos-class"}), ({"memory": "1Gi"}, set())])
def test_loss_of_the_guaranteed_class_is_named(limits, expected):
    assert codes(deployment("web", containers=[container(limits=limits)]), HALF) == (expected, set())


@pytest.mark.long
def test_limits_that_a_vpa_lowers_are_named():
    status = {"recommendation": {"containerRecommendations": [{"containerName": "main", "target": {"cpu": "250m"}}]}}
    spec = {"targetRef": {"kind": "Deployment", "name": "web"}, "updatePolicy": {"updateMode": "Off"}}
    vpa = item("VerticalPodAutoscaler", "web", spec=spec, status=status) | {"apiVersion": "autoscaling.k8s.io/v1"}
    assert codes([*deployment("web", containers=[container(limits=WHOLE)]), vpa], "vpa") == ({"lower-limits"}, set())


@pytest.mark.long
@pytest.mark.parametrize(("column", "is_doubtful"), [({"cpu": 22}, True), ({"cpu": 3}, False), ({"cores": 22}, False)])
def test_plain_cpu_of_ten_times_the_request_is_named(column, is_doubtful):
    usage = pd.DataFrame({"workload": ["web"], **column})
    assert ("doubtful-usage" in codes(deployment("web"), usage)[0]) == is_doubtful


@pytest.mark.long
def test_reply_that_lacks_a_pod_and_has_a_warning_is_named():
    partial = reply(series([0.1, 0.2], pod=POD)) | {"warnings": ["PromQL warning"]}
    assert codes(deployment("web", ["ash", "ash"]), {"cpu": partial})[0] == {"partial-usage", "prometheus-warning"}


@pytest.mark.mostly_long
@pytest.mark.parametrize(("first", "expected"), [(1, set()), (500, {"different-periods"})])
def test_queries_of_different_periods_are_named(first, expected):
    usage = {"cpu": reply(series([0.1] * 6, pod=POD)), "memory": reply(series([GIB] * 6, first, pod=POD))}
    assert codes(deployment("web"), usage)[0] == expected


@pytest.mark.long
@pytest.mark.parametrize(("peak", "expected"), [(0, {"doubtful-usage"}), (150_000, {"doubtful-usage"}), (GIB, set())])
def test_memory_that_cannot_be_a_working_set_is_not_confirmed(peak, expected):
    assert codes(deployment("web"), {"memory": reply(series([0, peak], pod=POD))})[1] == expected


@pytest.mark.long
@pytest.mark.parametrize(("names", "expected"), [(["main"], set()), (["main", "proxy"], {"container-metric"})])
def test_hpa_for_one_of_several_containers_is_not_confirmed(names, expected):
    scaler = autoscaler("web", current=None)
    metric = scaler["spec"]["metrics"][0]["resource"] | {"container": "main"}
    scaler["spec"]["metrics"] = [{"type": "ContainerResource", "containerResource": metric}]
    assert codes([*deployment("web", containers=list(map(container, names))), scaler], HALF)[1] == expected
