"""The results without a layout of their own have `caveats()` and a report with their text, warnings and rows."""

from html import unescape

import pytest

import k8slab
from k8slab import raft
from k8slab.errors import InputWarning

CLUSTER = k8slab.Cluster.from_frame({"node": ["<b>a</b>", "b"], "cpu": 4, "memory": "8Gi"})
PODS = k8slab.Workload.from_frame({"pod": ["p", "q", "large"], "cpu": [1, 1, 5], "memory": "1Gi"})


def placed(policy="first-fit"):
    return k8slab.schedule(CLUSTER, PODS, policy)


RESULTS = {
    "removable nodes": lambda: k8slab.removable_nodes(placed(), bare_pods_move=True),
    "packing": lambda: k8slab.pack([[1], [2], [3]], [3]),
    "what if": lambda: k8slab.what_if(CLUSTER, PODS, {"now": {}, "half": {"requests": 0.5}}, progress=False),
    "decision": lambda: placed().explain("q"),
    "explanation of a run": lambda: k8slab.Simulation(CLUSTER, PODS).run("1m", progress=False).explain("large"),
}


@pytest.mark.mostly_long
@pytest.mark.parametrize("kind", RESULTS)
def test_report_has_the_text_and_the_rows(kind, tmp_path):
    result = RESULTS[kind]()
    page = result.to_html(tmp_path / "report.html").read_text("utf-8")
    assert result.caveats() == []
    assert " ".join(result.text.split()[:3]) in unescape(page)
    assert all(column in page for column in result.to_frame())
    assert page.count("<tr") > len(result.to_frame())
    assert ("<img" in page) == hasattr(type(result), "plot")
    assert "<b>a</b>" not in page


@pytest.mark.long
def test_warnings_of_a_call_are_its_caveats(tmp_path):
    @k8slab.node_score(in_rack=k8slab.label("rack") == "r1")
    def by_rack(node, pod):
        return 1.0 if node.in_rack else 0.0

    policy = k8slab.policy("first-fit").with_score(by_rack)
    with pytest.warns(InputWarning) as caught:
        variants = k8slab.what_if(CLUSTER, PODS, {"now": {}, "half": {"requests": 0.5}}, policy=policy, progress=False)
    assert variants.caveats() == [str(caught[0].message)]
    assert "by_rack" in variants.to_html(tmp_path / "report.html").read_text("utf-8").partition("Input notices")[2]
    with pytest.warns(InputWarning) as caught:
        removable = k8slab.removable_nodes(placed(), policy=policy, scoring=True)
    assert removable.caveats() == [str(caught[0].message)]


def test_raft_run_has_caveats_only_if_something_was_missed_or_unfinished():
    calm = raft.RaftLab(3).run(until="1s")
    assert calm.caveats() == []
    assert calm.table().set_index("metric").loc["violation", "value"] == "none"
    with pytest.warns(InputWarning) as caught:
        early = raft.RaftLab(3).run(raft.Crash("2ms", "leader"), until="1s")
    assert early.caveats() == [str(caught[0].message)]
    crashes = [raft.Crash("500ms", member) for member in calm.members[:2]]
    assert "outage was unfinished" in raft.RaftLab(3).run(*crashes, until="2s").caveats()[-1]
