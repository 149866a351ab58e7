"""The compressed form of a Workload's topologyAssignment."""

import pytest

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kueue.topology import assigned_domains
from k8slab.errors import InputError


def domains(counts, roots=("1", "2"), levels=("block", "rack")):
    values = [{"universal": "b"}, {"individual": {"prefix": "r", "roots": list(roots), "suffix": "x"}}]
    part = {"domainCount": 2, "podCounts": counts, "valuesPerLevel": values}
    content = {"metadata": {"name": "train"}, "levels": list(levels), "slices": [part]}
    return list(assigned_domains(ApiObject("Workload", content).root))


@pytest.mark.parametrize(("counts", "first", "second"), [({"universal": 3}, 3, 3), ({"individual": [0, 5]}, 0, 5)])
def test_each_domain_gets_its_labels_and_its_count(counts, first, second):
    assert domains(counts) == [((("block", "b"), ("rack", "r1x")), first), ((("block", "b"), ("rack", "r2x")), second)]


@pytest.mark.parametrize("counts", [[1], [1, 2, 3], [1, -1], [1, "2"], [1, 2**31], 2])
def test_counts_must_be_one_whole_number_for_each_domain(counts):
    with pytest.raises(InputError, match="a number of pods for each domain"):
        domains({"individual": counts})


def test_values_must_match_the_domains_and_the_levels():
    with pytest.raises(InputError, match="one value for each domain"):
        domains({"universal": 1}, roots=["1"])
    with pytest.raises(InputError, match="one value for each level"):
        domains({"universal": 1}, levels=["rack"])
