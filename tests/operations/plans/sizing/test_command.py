"""New requests on the command line, from a server on the loopback interface."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
from typer.testing import CliRunner

from k8slab.cli import app
from tests.support.simulation.measured_usage import MIB, START_S, container, deployment, node, reply, series

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]


class Usage(BaseHTTPRequestHandler):
    def do_GET(self):
        query = parse_qs(urlsplit(self.path).query)
        self.server.seen.append((query, self.headers))
        value = 100.2 * MIB if "memory" in query["query"][0] else 0.25
        body = reply(series([value] * 2, pod="web-5c8d7-bcdf4")) | {"warnings": self.server.warnings}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *arguments):
        pass


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("K8SLAB_PROMETHEUS_TOKEN", "from-environment")
    objects = [node(), *deployment("web", containers=[container(limits={"cpu": "1", "memory": "1Gi"})])]
    objects[0]["metadata"]["labels"] = {"node.kubernetes.io/instance-type": "large"}
    Path("dump.json").write_text(json.dumps({"kind": "List", "items": objects}))
    Path("types.csv").write_text("instance_type,cpu,memory,price_per_hour\nlarge,16000m,64Gi,1\n")
    with HTTPServer(("127.0.0.1", 0), Usage) as running:
        running.seen = []
        running.warnings = []
        thread = threading.Thread(target=running.serve_forever, args=(0.01,))
        thread.start()
        yield running
        running.shutdown()
        thread.join()


def ask(server, options, end="2026-01-01T00:05"):
    line = f"what-if dump.json --requests http://127.0.0.1:{server.server_port} --script plan.sh --no-report {options}"
    return CliRunner().invoke(app, [*line.split(), "--effort", "0.05", "--history", f"2026-01-01/{end}"])


@pytest.mark.long
@pytest.mark.parametrize("question", ["--consolidate", "--cheapest-nodes types.csv"])
def test_patches_and_their_table_are_given_although_no_node_can_go(server, question):
    Path("token").write_text("from-file\n")
    result = ask(server, f'{question} --token-file token --header X-Scope-OrgID:shop --selector cluster="prod"')
    assert result.exit_code == 0, result.output
    query, headers = server.seen[0]
    assert (headers["Authorization"], headers["X-Scope-OrgID"]) == ("Bearer from-file", "shop")
    assert (float(query["start"][0]), float(query["end"][0])) == (START_S, START_S + 300)
    assert 'cluster="prod"' in query["query"][0]
    assert "Guaranteed" in result.stdout.partition("\n\n")[0]
    assert "1000m -> 250m   1024Mi -> 100Mi" in result.stdout
    assert "to create" not in result.stdout
    commands = [line.split()[1] for line in Path("plan.sh").read_text().splitlines() if line.startswith("kubectl")]
    assert commands == ["patch", "rollout"]


@pytest.mark.long
def test_minutes_of_a_queried_day_change_no_request(server):
    result = ask(server, "--consolidate --query-timeout 3m", end="2026-01-01T23:00")
    assert "shop/web (short history)" in result.stdout, result.output
    assert "patch" not in Path("plan.sh").read_text()


@pytest.mark.long
def test_warning_of_the_server_is_quoted_and_leaves_the_plan_unconfirmed(server):
    server.warnings = ["PromQL warning: odd query"]
    result = ask(server, "--consolidate")
    assert (result.exit_code, server.seen[0][1]["Authorization"]) == (1, "Bearer from-environment")
    assert "odd query" in result.stdout.splitlines()[1]
    assert Path("plan.sh").read_text().endswith("exit 1\n")


@pytest.mark.long
def test_partial_reply_of_the_server_is_an_error(server):
    server.warnings = ["store-0 is down"]
    result = ask(server, "--consolidate")
    assert (result.exit_code, "store-0 is down" in " ".join(result.output.split())) == (2, True)


@pytest.mark.parametrize(
    "options", ["--consolidate --requests vpa --history 1d", "--consolidate --exclude web", "--drain a --script a.sh"]
)
def test_option_that_would_have_no_effect_is_an_error(options):
    result = CliRunner().invoke(app, ["what-if", "dump.json", *options.split()])
    assert (result.exit_code, f"{options.split()[-2]} requires" in result.output) == (2, True)


@pytest.mark.long
def test_error_replaces_the_script_of_an_earlier_plan_but_never_the_dump(server):
    Path("plan.sh").write_text("kubectl drain a\n")
    assert ask(server, "--consolidate --token-file missing").exit_code == 2
    assert "kubectl" not in Path("plan.sh").read_text()
    assert ask(server, "--consolidate --script dump.json").exit_code == 2
    assert json.loads(Path("dump.json").read_text())["kind"] == "List"
