"""A name stays text in the Python that results print, whatever characters it has."""

import ast
import html
import re
from dataclasses import replace

import pytest

import k8slab
from k8slab.experiments.scheduling.output.report_code import example_code
from k8slab.units import comment

NAME = "ash\nundefined()\rundefined()\0"


def variables(code):
    return {node.id for node in ast.walk(ast.parse(code)) if isinstance(node, ast.Name)}


def test_comment_escapes_control_characters_only():
    assert comment("节点 'a'\n\r\0\u2028") == r"# 节点 'a'\n\r\x00\u2028"


@pytest.mark.long
def test_remedies_keep_the_name_of_a_node_as_text():
    name = "ash(**\nundefined()"
    cluster = k8slab.Cluster.from_frame(
        {"node": [name, "elm"], "cpu": 4, "memory": "16Gi", "label:disk": ["ssd", "hdd"]}
    )
    web = k8slab.simulation.Deployment("web", {"cpu": 3}, replicas=2, spec={"nodeSelector": {"disk": "ssd"}})
    remedies = k8slab.Simulation(cluster, web).run("10m").remedies(workers=1)
    (block,) = re.findall(r"<pre[^>]*>(.*?)</pre>", remedies._repr_html_(), re.DOTALL)
    assert r"ash(**\nundefined()" in block
    assert variables(html.unescape(block)) == {"k8slab", "run"}
    (section,) = remedies.sections()
    assert ast.dump(ast.parse(section["code"])) == ast.dump(ast.parse("\n".join(remedies["code"])))


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:With 1 seed", "ignore:All policies have the same")
def test_worst_call_keeps_the_names_of_a_policy_and_an_input_as_text(tmp_path):
    (tmp_path / "nodes.csv").write_text("node,cpu,memory\na,4,8Gi\n")
    (tmp_path / "pods.csv").write_text("pod,cpu,memory,replicas\na,3,1Gi,2\n")
    (tmp_path / "suite.toml").write_text('[inputs."two\\nlines"]\ncluster = "nodes.csv"\nworkload = "pods.csv"\n')
    mine = replace(k8slab.policy("best-fit"), name=NAME)
    call = k8slab.compare(suite=tmp_path / "suite.toml", policies=[mine, "first-fit"], seeds=1).worst_call()
    assert call.endswith(r"# policy is ash\nundefined()\rundefined()\x00")
    assert variables(call) == {"k8slab", "policy"}
    assert list(eval(call, {"k8slab": k8slab, "policy": mine}).inputs) == ["two\nlines"]


@pytest.mark.long
@pytest.mark.parametrize("source", ["a\rundefined()", "Cluster.synthetic(1); undefined()"])
def test_example_of_a_comparison_keeps_names_and_sources_as_text(source):
    cluster = k8slab.Cluster.synthetic(2)
    workload = k8slab.Workload.synthetic(2, cluster=cluster)
    mine = replace(k8slab.policy("best-fit"), name=NAME)
    comparison = k8slab.compare(replace(cluster, source=source), workload, [mine], seeds=1)
    assert "undefined" not in variables(example_code(comparison, None))
