"""Plans for inputs as people write them."""

import pandas as pd
import pytest

import k8slab
from k8slab.simulation import InstanceCatalogue
from tests.support.kubernetes.cluster_objects import node, pod_spec, running

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks


@pytest.mark.long
def test_usage_under_a_heading_with_a_unit_keeps_the_nodes_that_it_needs():
    """Each node holds only one pod of 2.5 cores, but two pods of the dump's 1 core."""
    cluster = k8slab.ClusterWhatIf([node("a"), node("b"), *running("Deployment", "web", "ab")], progress=False)
    plan = cluster.consolidate(requests=pd.DataFrame({"workload": ["web"], "CPU (cores)": [2.5], "memory": ["256Mi"]}))
    assert (plan.drainable, len(plan.with_current_requests.drainable)) == ([], 1)


def test_line_break_in_a_name_does_not_end_a_comment():
    workload = running("Deployment", "two\nlines", "a", pod_spec(volumes=[{"name": "scratch", "emptyDir": {}}]))
    cluster = k8slab.ClusterWhatIf([node("a"), *workload], progress=False)
    lines = "\n".join(cluster.cheapest_nodes(InstanceCatalogue.example(), effort=0.05).commands).splitlines()
    assert any(r"two\nlines" in line for line in lines)
    assert all(line.startswith("#") for line in lines if "lines" in line)
