"""Oversized and malformed input ends in one line and exit status 2, under a memory and CPU time cap."""

import gzip
import json
import os
import subprocess
import sys
import threading

import pytest

from k8slab import limits
from k8slab.cli.failures import report_thread_error
from k8slab.errors import InputError
from tests.support.paths import ROOT

BILLION = 10**9
CLUSTER = "[cluster]\nnodes = 3\n"
TEMPLATE = 'name = "web"\nrequests = {cpu = 1}\n'
WEB = f"[[deployment]]\n{TEMPLATE}"
STREAM = f'{CLUSTER}[[stream]]\nname = "s"\nlifetimes = "1m"\n'
ALIASES = "a0: &a0 [x]\n" + "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n},' * 9}]\n" for n in range(10))
DEPLOYMENT = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web"},
    "spec": {"replicas": BILLION, "template": {"spec": {"containers": [{"name": "main"}]}}},
}

SCENARIOS = {
    "replicas": f"{CLUSTER}{WEB}replicas = {BILLION}",
    "stateful": f"{CLUSTER}[[statefulset]]\n{TEMPLATE}parallel = true\nreplicas = {BILLION}",
    "job": f"{CLUSTER}[[job]]\n{TEMPLATE}parallelism = {BILLION}\ncompletions = {BILLION}",
    "count": f"{CLUSTER}{WEB}count = {BILLION}",
    "product": f"{CLUSTER}{WEB}count = 100000\nreplicas = 100000",
    "sum": CLUSTER + "".join(f"{WEB.replace('web', f'w{n}')}replicas = 10000000\n" for n in range(11)),
    "nodes": f"[cluster]\nnodes = {BILLION}\n{WEB}",
    "groups": f'{WEB}[[cluster.groups]]\nname = "g"\ninstance_type = "general-4"\n'
    f"initial = {BILLION}\nmax_size = {BILLION}",
    "pools": f'{WEB}[[cluster.node_pools]]\nname = "g"\ninitial = {{general-4 = {BILLION}}}',
    "shapes": f'{STREAM}pods = {{pods = {BILLION}}}\narrivals = {{kind = "poisson", every = "1m"}}',
    "arrivals": STREAM + 'pods = {}\narrivals = {kind = "poisson", every = "100us"}',
    "bursts": STREAM + 'pods = {}\narrivals = {kind = "bursts", every = "1s", burst_every = "20us"}',
    "hpa": f'{CLUSTER}{WEB}[[autoscaler]]\nkind = "horizontal"\ndeployment = "web"\n'
    f"min_replicas = {BILLION}\nmax_replicas = {BILLION}",
    "faults": f'{CLUSTER}{WEB}[[fault]]\nkind = "node"\nmtbf = "1us"\nrepair = "1us"',
    "steps": f'{CLUSTER}{WEB}[[reporter]]\nkind = "energy"\npower = "power.csv"\nstep = "1ms"',
    "deep": "a = " + "[" * 100_000,
    "dotted": "a" + ".a" * 100_000 + " = 1",
}
# File name -> content, and a word of the error.
DOCUMENTS = {
    "aliases.yaml": (ALIASES, "limit"),
    "cycle.yaml": ("&a [*a]", "itself"),
    "deep.yaml": ("- " * 100_000, "limit"),
    "deep.json": ("[" * 100_000, "limit"),
    "cut.json.gz": (gzip.compress(b" " * 9_999)[:-9], "truncated"),
}
FILES = {
    **{f"{name}.toml": text for name, text in SCENARIOS.items()},
    **{name: content for name, (content, _) in DOCUMENTS.items()},
    "small.toml": CLUSTER + WEB,
    "power.csv": "node_type,idle_watts,max_watts\n*,100,200\n",
    "nodes.csv": "node,cpu,memory\na,4,16Gi\n",
    "pods.csv": "pod,cpu,memory\na,1,1Gi\n",
    "many-nodes.csv": f"node,cpu,memory,count\na,4,16Gi,{BILLION}\n",
    "many-pods.csv": f"pod,cpu,memory,replicas\na,1,1Gi,{BILLION}\n",
    "many-pods.json": json.dumps(DEPLOYMENT),
}
READERS = (
    "schedule --workload pods.csv --cluster",
    "schedule --cluster nodes.csv --workload",
    "schedule --cluster nodes.csv --workload pods.csv --policy",
)
COMMANDS = {
    **{f"simulate {name}.toml": "limit" for name in SCENARIOS},
    **{f"{reader} {name}": word for reader in READERS for name, (_, word) in DOCUMENTS.items()},
    f"{READERS[0]} many-nodes.csv": "limit",
    f"{READERS[1]} many-pods.csv": "limit",
    f"{READERS[1]} many-pods.json": "limit",
    f"simulate small.toml --against best-fit --seeds {BILLION}": "limit",
    f"compare -s {BILLION}": "limit",
    "compare --suite gpu -p best-fit -p first-fit -s 1000000": "limit",
    f"compare --workers {BILLION}": "limit",
    "conform kube-scheduler deep.json": "limit",
    "conform kube-scheduler cut.json.gz": "truncated",
    f"reproduce fgd --workers {BILLION}": "limit",
    f"raft soak --schedules {BILLION}": "limit",
    f"raft soak --schedules 1 --workers {BILLION}": "limit",
}
CALLS = (
    f"orchestrator.deploy('big', pod, {BILLION})",
    f"orchestrator.scale('web', {BILLION})",
    f"k8slab.datasets.webshop(scale={BILLION})",
    "k8slab.rerun('deep.json', *k8slab.datasets.openb())",
    f"k8slab.compare(*k8slab.datasets.openb(), seeds=range({BILLION}))",
)

# One process runs all cases, because importing the package takes longer than rejecting the input.
PROGRAM = """
import json, resource, sys
resource.setrlimit(resource.RLIMIT_DATA, (2**30, 2**30))
resource.setrlimit(resource.RLIMIT_CPU, (120, 120))
import k8slab
from k8slab.cli import app
from typer.testing import CliRunner

commands, calls = json.load(sys.stdin)
results = {}
for command in commands:
    result = CliRunner().invoke(app, command)
    results[command] = result.exit_code, result.output
orchestrator = k8slab.KubernetesOrchestrator()
pod = k8slab.Pod("web", "web", "default", "", k8slab.PodPhase.PENDING, "nginx")
orchestrator.deploy("web", pod, 0)
for call in calls:
    try:
        eval(call)
    except k8slab.errors.InputError as error:
        results[call] = str(error)
orchestrator.close()
print(json.dumps(results))
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="the memory cap needs Linux")
def test_oversized_input_is_rejected_in_one_line(tmp_path):
    for name, content in FILES.items():
        (tmp_path / name).write_bytes(content.encode() if isinstance(content, str) else content)
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        input=json.dumps([list(COMMANDS), CALLS]),
        cwd=tmp_path,
        text=True,
        capture_output=True,
        check=False,
        env={**os.environ, "PYTHONPATH": str(ROOT), "OPENBLAS_NUM_THREADS": "1"},
    )
    assert done.returncode == 0, done.stderr
    results = json.loads(done.stdout)
    wrong = [call for call in CALLS if "the limit" not in results.get(call, "")]
    for command, word in COMMANDS.items():
        status, output = results[command]
        if status != 2 or word not in output or output.count("\n") != 1:
            wrong.append(f"{command}: exit status {status}, {output[:300]!r}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("count", [limits.NODES.maximum + 1, 10**400, float("inf")], ids=["next", "huge", "infinite"])
def test_limit_is_inclusive(count):
    limits.NODES.check(limits.NODES.maximum, "nodes.csv")
    with pytest.raises(InputError, match=r"nodes\.csv: .{10,13} nodes exceed the limit of 10,000,000"):
        limits.NODES.check(count, "nodes.csv")


def test_every_limit_is_documented():
    page = (ROOT / "docs" / "reference" / "limits.md").read_text(encoding="utf-8")
    for limit in vars(limits).values():
        if isinstance(limit, limits.Limit):
            assert f"| {limit.unit} | {limit.maximum:,} |" in page


def test_memory_error_of_a_background_thread_is_one_line(monkeypatch, capsys):
    monkeypatch.delenv("K8SLAB_DEBUG", raising=False)
    monkeypatch.setattr(threading, "excepthook", report_thread_error)
    thread = threading.Thread(target=bytearray, args=[2**62])
    thread.start()
    thread.join()
    assert capsys.readouterr().err.startswith("warning: out of memory. Use fewer")
