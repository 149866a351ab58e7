"""Following the advice for a common form of a file gives the right amounts."""

from io import StringIO

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Workload
from k8slab.datasets.vbp import read_vbp
from k8slab.errors import InputError, InputWarning

REQUESTS = {"cpu": [1, 2], "memory": "1Gi"}


@pytest.mark.filterwarnings("ignore:.*skipped . column")
def test_rows_of_containers_are_named_as_such():
    table = {"Pod": "web", "Container": ["app", "proxy"], **REQUESTS}
    with pytest.raises(InputError, match=r"rows are containers.*columns=\{'pod': ''\}"):
        Workload.from_frame(table)
    assert len(Workload.from_frame(table, columns={"pod": ""})) == 2
    assert len(Workload.from_frame(table | {"namespace": ["a", "b"]})) == 2
    for other in (table | {"replicas": 2}, {"Pod": "web", "Container Name": ["app", "proxy"], **REQUESTS}):
        with pytest.raises(InputError, match="rows are containers"):
            Workload.from_frame(other)

    with pytest.raises(InputError, match="Give each pod its own name"):
        Workload.from_frame(table | {"Container": "app"})


@pytest.mark.parametrize("heading", ["CPU Request", "cpu_milli"])
def test_only_an_empty_request_gets_the_advice_to_write_zero(heading):
    with pytest.raises(InputError, match="write 0"):
        Workload.from_frame({"pod": ["a", "b"], heading: [1, None], "memory": "1Gi"})
    with pytest.raises(InputError, match=r"is missing(?!.*write 0)"):
        Cluster.from_frame({"node": ["a", "b"], heading: [1, None], "memory": "1Gi"}, columns={"cpu": heading})


def test_allocatable_column_is_read_or_advised():
    table = {"node": ["a"], "Allocatable CPU": "3800m", "memory": "8Gi"}
    with pytest.warns(InputWarning, match="skipped 1 column: CPU"):
        assert Cluster.from_frame(table | {"CPU": 4}).allocatable[0, 0] == 3800
    with pytest.warns(InputWarning, match="'cpu': 'Allocatable CPU'"):
        assert Cluster.from_frame(table | {"cpu": 4}).allocatable[0, 0] == 4000


@pytest.mark.long
@pytest.mark.parametrize(("text", "bins"), [("4\n10\n7\n6\n4\n3\n", 2), ("1\n10\n7\n", 1)])
def test_bpplib_instance_is_packed_as_advised(text, bins):
    with pytest.raises(InputError, match=r"VPSolver.*BPPLIB.*numpy.loadtxt"):
        read_vbp(StringIO(text))
    _, capacity, *sizes = np.loadtxt(StringIO(text), dtype=int)
    assert k8slab.pack(sizes, capacity).bins == bins
