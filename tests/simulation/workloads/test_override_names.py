"""The names by which loads refer to workloads."""

import pytest

from k8slab.errors import InputError
from k8slab.simulation import Deployment
from k8slab.simulation.workloads.overrides import _by_workload, _is_query_response

WEB = Deployment("web", {"cpu": 1}, namespace="shop")


def test_workload_has_a_short_and_a_full_name_but_only_one_value():
    assert _by_workload({"web": 1}, [WEB], "loads") == _by_workload({"shop/web": 1}, [WEB], "loads") == [(WEB, 1)]
    with pytest.raises(InputError, match="'web' twice"):
        _by_workload({"web": 1, "shop/web": 2}, [WEB], "loads")


@pytest.mark.parametrize(("names", "ending"), [(["x"], "In loads."), (["x", "web", "shop/web", "y"], "unknown: y.")])
def test_all_unknown_names_are_listed(names, ending):
    with pytest.raises(InputError) as caught:
        _by_workload(dict.fromkeys(names), [WEB], "loads")
    assert str(caught.value).endswith(ending)


def test_workload_named_status_is_no_answer_of_prometheus():
    assert [_is_query_response(loads) for loads in ({"status": "success"}, {"status": 1}, [])] == [True, False, False]
