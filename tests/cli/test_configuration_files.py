"""Scheduler configuration files in the forms that users have, through every command."""

import csv
import json
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.datasets import ZONE
from k8slab.errors import InputError, InputWarning
from k8slab.policies import as_policy
from tests.support.kubernetes.dumps import dump, node, pod
from tests.support.scheduling.profiles import DEFAULT, ZONES

CONFIG = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration", "profiles": ZONES}
TEXT = yaml.safe_dump(CONFIG)
CONFIG_MAP = {"kind": "ConfigMap", "data": {"start.sh": "a: [", "scheduler.conf": TEXT}}
INPUTS = "--cluster in/nodes.json --workload in/pods.json"
SCENARIO = 'until = "1m"\n[cluster]\nfile = "nodes.json"\n[[trace]]\nfile = "pods.json"\n'
EXPECTED = {"default/web": "zone-1", "default/etl": "zone-2"}

prints_warnings = pytest.mark.filterwarnings("default::k8slab.errors.InputWarning")


@pytest.fixture(autouse=True)
def _inputs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    nodes = [node(zone, metadata={"name": zone, "labels": {ZONE: zone}}) for zone in ("zone-3", "zone-2", "zone-1")]
    schedulers = {"web": DEFAULT, "etl": "batch", "gang": "volcano"}
    pods = [pod(name, phase="Pending", schedulerName=scheduler) for name, scheduler in schedulers.items()]
    Path("in/nodes.json").write_text(json.dumps(dump(*nodes)))
    Path("in/pods.json").write_text(json.dumps(dump(*pods)))
    Path("in/config.yaml").write_text(TEXT)


def run(command):
    result = CliRunner().invoke(app, command, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result


def nodes_by_pod(text):
    return {row["pod"]: row["node"] for row in csv.DictReader(text.splitlines())}


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "text",
    [
        f"---\n{TEXT}---\n",
        yaml.safe_dump_all([{"kind": "ServiceAccount"}, CONFIG_MAP, {"kind": "ConfigMap"}]),
        json.dumps({"kind": "Namespace"}) + json.dumps(CONFIG),
        json.dumps(dump(CONFIG_MAP)),
        json.dumps({"kind": "ConfigMapList", "items": [{"data": {"config": json.dumps(CONFIG)}}]}),
    ],
    ids=["separators", "manifests", "concatenated", "list", "typed list"],
)
def test_configuration_is_found_in_any_wrapping(text, encoding):
    Path("config.conf").write_text(text, encoding=encoding)
    assert as_policy("config.conf").arguments() == as_policy("in/config.yaml").arguments()


@pytest.mark.parametrize(
    ("documents", "message"),
    [
        ([CONFIG, CONFIG_MAP], r"2 objects .*\(document 1; document 2, ConfigMap key 'scheduler.conf'\)"),
        ([{"kind": "ConfigMap"}, {"kind": "Role"}], "found ConfigMap, Role; expected KubeSchedulerConfiguration"),
        ([{"kind": "ConfigMap", "data": {"c": TEXT + "a: ["}}], "ConfigMap key 'c': not YAML"),
        ([], "found no document"),
    ],
)
def test_file_must_hold_exactly_one_configuration(documents, message):
    Path("config.yaml").write_text(yaml.safe_dump_all(documents))
    with pytest.raises(InputError, match=message):
        as_policy("config.yaml")


@pytest.mark.parametrize(("name", "message"), [("EBSLimits", "is ignored"), ("NodePort", "Did you mean 'NodePorts'")])
def test_unknown_disabled_plugin_is_ignored_with_a_warning(name, message):
    profile = {"plugins": {"filter": {"disabled": [{"name": name}]}}}
    with pytest.warns(InputWarning, match=message):
        found = k8slab.policy_from_configuration({"profiles": [profile]})
    assert found.arguments() == k8slab.policy_from_configuration({}).arguments()


def test_extra_profile_with_an_unknown_plugin_is_skipped_with_a_warning():
    gang = {"schedulerName": "gang", "plugins": {"multiPoint": {"enabled": [{"name": "Coscheduling"}]}}}
    with pytest.warns(InputWarning, match="Profile 'gang' is skipped.*Coscheduling"):
        found = k8slab.policy_from_configuration({"profiles": [gang, *ZONES]}, route=True)
    assert [profile.scheduler_name for profile in found.profiles] == [DEFAULT, "batch"]


@prints_warnings
def test_schedule_routes_pods_and_reports_other_schedulers():
    result = run(f"schedule {INPUTS} --policy in/config.yaml")
    assert nodes_by_pod(result.stdout) == EXPECTED
    assert "volcano" in result.stderr


@pytest.mark.long
@prints_warnings
@pytest.mark.usefixtures("undrawn")
def test_compare_routes_pods_and_reruns_without_the_file():
    run(f"compare {INPUTS} -p in/config.yaml -p first-fit -s 1 -o out")
    assert "batch: " in Path("out/report.html").read_text(encoding="utf-8")
    Path("in/config.yaml").unlink()
    with pytest.warns(InputWarning, match="volcano"):
        cluster, workload = k8slab.read_inputs("in/nodes.json", "in/pods.json", schedulers=[DEFAULT, "batch"])
    again = k8slab.rerun("out/manifest.json", cluster, workload)
    assert nodes_by_pod(again.placement("config", 0).to_frame().to_csv()) == EXPECTED


@pytest.mark.long
@pytest.mark.ci_cases(1)
@prints_warnings
@pytest.mark.parametrize(
    ("policy", "options", "expected"),
    [
        ("config.yaml", "", EXPECTED),
        ("first-fit", "--policy in/config.yaml", EXPECTED),
        ("first-fit", "--against in/config.yaml", dict.fromkeys(EXPECTED, "zone-3")),
    ],
)
@pytest.mark.usefixtures("undrawn")
def test_simulate_loads_the_pods_of_every_profile(policy, options, expected):
    Path("in/scenario.toml").write_text(f'policy = "{policy}"\n{SCENARIO}', encoding="utf-16")
    assert "volcano" in run(f"simulate in/scenario.toml -o out {options}").stderr
    assert nodes_by_pod(Path("out/pods.csv").read_text()) == expected
