"""A change is safe only if it is safe in each order of placement."""

import pytest

from tests.support.kubernetes.applications import cluster_of
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("three_orders")]


@pytest.mark.long
@pytest.mark.parametrize(("cpu", "codes"), [("3", []), ("4", ["depends-on-order"])])
def test_large_pod_must_fit_even_if_the_small_one_comes_first(cpu, codes):
    # The small pod prefers the larger node, which is the only one for the large pod.
    manifests = [manifest("Deployment", "large", pod_spec(cpu)), manifest("Deployment", "small")]
    answer = cluster_of(node("b", cpu="1"), cpu="4").apply(manifests)
    assert (answer.ok, [notice.code for notice in answer.unevaluated]) == (not codes, codes)
    assert "one-order" not in {notice.code for notice in answer.notices}


def test_larger_change_gets_fewer_orders_but_at_least_one():
    baseline = cluster_of()._baseline()
    assert [baseline.order_count(pods) for pods in (250, 501)] == [2, 1]
