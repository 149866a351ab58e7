"""`k8slab sweep` over the keys of a scenario."""

import json
import re
import tomllib

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.domain.cluster.pod_spec import RESTART_ALL_FEATURE
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.runtime.scenario import parse_scenario
from k8slab.experiments.sweeps.scenario_grid import parse_settings, scenario_plan

SCENARIO = """
until = "10m"
seed = 4
[cluster]
file = "nodes.csv"
[[stream]]
name = "batch"
pods = { requests = { cpu = "1" } }
arrivals = { kind = "poisson", every = "20s" }
lifetimes = "2m"
[[deployment]]
name = "web"
requests = { cpu = "1" }
[[deployment]]
name = "db"
requests = { cpu = "1" }
"""
ONLY_WEB = SCENARIO[: SCENARIO.index("[[stream]]")] + SCENARIO[SCENARIO.index("[[deployment]]") :]


@pytest.fixture
def sweep(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(
        "k8slab.experiments.sweeps.report.embed_plot", lambda draw, height, alt: {"alt": alt, "src": ""}
    )
    (tmp_path / "scenario.toml").write_text(SCENARIO)
    (tmp_path / "nodes.csv").write_text("node,cpu,memory\na,8,16Gi\n")
    return lambda *options: CliRunner().invoke(app, ["sweep", "scenario.toml", "-s", "2", "--workers", "1", *options])


@pytest.mark.usefixtures("sweep")
def test_combinations_share_only_inputs_that_are_equal_in_all_parts(tmp_path):
    for size, features in ((1, []), (2, [RESTART_ALL_FEATURE])):
        container = {"name": "main", "resources": {"requests": {"memory": "1Gi"}, "limits": {"memory": f"{size}Gi"}}}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {"containers": [container]}}
        status = {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "9"}, "declaredFeatures": features}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "status": status}
        (tmp_path / f"pod{size}.json").write_text(json.dumps(pod))
        (tmp_path / f"node{size}.json").write_text(json.dumps(node))
    grid = {"cluster.file": ["node1.json", "node2.json"], "trace.file": ["pod1.json", "pod2.json"]}
    plan = scenario_plan({"until": "10m", "trace": [{}]}, "scenario.toml", None, grid, 1)
    clusters = [simulation.cluster for simulation, _ in plan.arguments]
    traces = [simulation.parts[0] for simulation, _ in plan.arguments]
    assert [dict(trace.manifest_limits[0])["memory"] / 2**30 for trace in traces] == [1, 2, 1, 2]
    assert [RESTART_ALL_FEATURE in str(list(cluster.labels)) for cluster in clusters] == [False, False, True, True]
    assert clusters[0] is clusters[1]
    assert traces[0] is traces[2]


@pytest.mark.parametrize("values", ["load_factor=1,2", "tenant_weights.default=1,2"])
def test_setting_that_no_combination_uses_is_refused_before_the_first_run(sweep, tmp_path, values):
    (tmp_path / "scenario.toml").write_text(ONLY_WEB if "load" in values else SCENARIO)
    done = sweep("--set", values)
    assert done.exit_code == 2
    assert f"scenario.toml: {re.split('[.=]', values)[0]} has no effect" in done.output
    assert not (tmp_path / "sweep").exists()


@pytest.mark.usefixtures("sweep")
def test_setting_that_one_combination_uses_is_accepted():
    table = tomllib.loads("tenant_weights = { default = 2 }" + SCENARIO)
    assert len(scenario_plan(table, "scenario.toml", None, {"queue": ["easy", "drf"]}, 1).arguments) == 2
    with pytest.raises(InputError, match="tenant_weights has no effect"):
        scenario_plan(table, "scenario.toml", None, {"queue": ["easy", "fcfs"]}, 1)


@pytest.mark.usefixtures("sweep")
def test_single_scenario_opens_with_a_setting_without_effect():
    with pytest.warns(InputWarning, match="queue has no effect, because the run has no jobs"):
        assert parse_scenario('queue = "easy"' + ONLY_WEB).simulation.queue.name == "easy"
    assert parse_scenario('queue = "easy"' + SCENARIO).simulation.queue.name == "easy"


@pytest.mark.long
def test_each_run_equals_the_simulation_of_the_edited_scenario(sweep, tmp_path):
    done = sweep("--set", "stream.arrivals.every=20s,10s", "--set", "deployment.db.replicas=3", "--json")
    assert done.exit_code == 0, done.output
    assert json.loads(done.stdout)["manifest"]["seeds"] == [4, 5]
    edited = parse_scenario(SCENARIO.replace("20s", "10s") + "replicas = 3", seed=5)
    expected = edited.simulation.run(edited.until).metrics
    last = k8slab.load("sweep").frame.iloc[-1]
    assert {name: last[name] for name in expected} == {name: value for name, (value, _) in expected.items()}
    assert "<h2>Methods</h2>" in (tmp_path / "sweep" / "report.html").read_text(encoding="utf-8")


@pytest.mark.long
@pytest.mark.filterwarnings("default:Repeating")
@pytest.mark.usefixtures("undrawn")
def test_command_resumes_until_an_input_changes(sweep, tmp_path):
    def stored_runs(values):
        done = sweep("--set", f"policy={values}", "--until", "60", "--resume")
        assert done.exit_code == 0, done.output
        return (tmp_path / "sweep" / "runs.jsonl").read_text().count('{"parameters"'), "Repeating" in done.output

    assert stored_runs("best-fit") == (2, False)
    assert stored_runs("best-fit,first-fit") == (4, False)
    (tmp_path / "nodes.csv").write_text("node,cpu,memory\na,9,16Gi\n")
    assert stored_runs("best-fit") == (6, True)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("policy", "expected KEY=VALUE"),
        ("seed=1,2", "pass the seeds separately"),
        ("polcy=best-fit", "did you mean 'policy'"),
        ("policy=best-fit,best-fitt", "with policy=best-fitt"),
        ("deployment.wb.replicas=1", "did you mean 'web'"),
        ("until.x=1", "does not name a key"),
    ],
)
def test_invalid_setting_stops_before_the_first_run(sweep, tmp_path, setting, message):
    done = sweep("--set", setting)
    assert (done.exit_code, (tmp_path / "sweep").exists()) == (2, False)
    assert message in done.output


def test_combinations_share_one_copy_of_the_cluster(sweep, tmp_path):
    grid = parse_settings(['deployment.0.requests={cpu = "1"}, {cpu = "2", memory = "1Gi"}'])
    first, second = scenario_plan(tomllib.loads(SCENARIO), "s.toml", tmp_path, grid, 1).arguments
    assert first[0].cluster is second[0].cluster
    assert first[0].parts != second[0].parts
