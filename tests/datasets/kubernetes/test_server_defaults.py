"""The values that an API server adds by itself give no notice, and other values of those fields do."""

import pytest

from k8slab.datasets.kubernetes.dump import Dump


@pytest.mark.parametrize(
    ("kind", "field", "default", "other"),
    [
        ("PodGroup", "disruptionMode", {"single": {}}, {"all": {}}),
        ("PodGroup", "disruptionMode", "Pod", "PodGroup"),
        ("PodGroup", "preemptionPolicy", "PreemptLowerPriority", "Never"),
        ("CSIDriver", "preventPodSchedulingIfMissing", False, True),
    ],
)
def test_only_a_value_other_than_the_default_gives_a_notice(kind, field, default, other):
    for value, codes in (default, []), (other, ["unmodeled-field"]):
        dump = Dump.read([{"kind": kind, "metadata": {"name": "x"}, "spec": {field: value}}])
        assert [notice.code for notice in dump.report.notices()] == codes
