"""An algorithm gives the same results from an installed package as from a local folder."""

import importlib
import json
import os
import subprocess
import sys
import uuid

import pytest

import k8slab
from k8slab._user_code.copies import copy_for_run
from k8slab._user_code.source_code import is_local_module, is_user_module
from tests.support.paths import ROOT

PROJECT = """
[build-system]
requires = ["flit_core"]
build-backend = "flit_core.buildapi"

[project]
name = "{}"
version = "1.0"
description = "A user's algorithms"
"""
EXPLORE = '''
# A plugin for k8slab, in a package that does not import k8slab.
class Explore:
    """Spreads its first four pods over three nodes, and packs all later ones."""

    def __init__(self):
        self.decisions = 0

    def score(self, allocatable, score):
        score[:] = 0
        score[self.decisions % 3 if self.decisions < 4 else 0] = 1
        self.decisions += 1
'''
AGENT = '''
class Agent:
    """Prefers the next node in each minute."""

    period = "1m"
    turn = 0

    def reconcile(self, cluster, actions):
        self.turn += 1

    def score(self, free_cpu_milli, score):
        score[:] = [row == self.turn % 3 for row in range(3)]
'''
PACKAGES = {
    "without_import": {"__init__.py": EXPLORE},
    # No process imports the only file that imports k8slab.
    "with_import": {"__init__.py": "", "agent.py": AGENT, "unused.py": "def version():\n    import k8slab\n"},
}
STUDY = """
import json
import sys
from contextlib import ExitStack

import k8slab
from with_import.agent import Agent
from without_import import Explore


def study(where):
    cluster = k8slab.Cluster.from_frame({"node": list("abc"), "cpu": 8, "memory": "16Gi"})
    pods = k8slab.Workload.from_frame({"count": 1, "cpu": 1, "memory": "1Gi", "arrival_s": [30, 90, 150, 210]})
    explore, agent = Explore(), Agent()
    policy = k8slab.score_plugin(explore.score)

    def run(unused, seed):
        simulation = k8slab.Simulation(cluster, pods, policy=k8slab.score_plugin(agent.score), controllers=[agent])
        nodes = simulation.run("5m", progress=False).frames.pods["node"].tolist()
        placed = k8slab.schedule(cluster, pods, policy, progress=False).to_frame()
        return {"follows_turns": int(nodes == list("abca")), "nodes": placed["node"].nunique()}

    compared = k8slab.compare(cluster, pods, [policy], seeds=3, progress=False, **where).frame
    swept = k8slab.sweep(run, {"unused": [0]}, 3, progress=False, **where).frame
    columns = compared["nodes_used"], swept["nodes"], swept["follows_turns"]
    return [*(column.tolist() for column in columns), explore.decisions, agent.turn]


if __name__ == "__main__":
    with ExitStack() as stack:
        if sys.argv[1] == "dask":
            from distributed import Client

            local = {"host": "127.0.0.1", "dashboard_address": None, "local_directory": "dask"}
            local["scheduler_kwargs"] = {"dashboard": False, "dashboard_address": "127.0.0.1:0"}
            where = {"client": stack.enter_context(Client(n_workers=1, threads_per_worker=1, **local))}
        else:
            where = {"workers": int(sys.argv[1])}
        print(json.dumps(study(where)))
"""


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text if isinstance(text, bytes) else text.encode())


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    """The packages in a local folder, and as pip installs them from their wheels."""
    root = tmp_path_factory.mktemp("packages")
    for name, files in PACKAGES.items():
        write(root / "local" / name, files)
        write(root / "projects" / name / name, files)
        write(root / "projects" / name, {"pyproject.toml": PROJECT.format(name)})
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "--no-cache-dir"]
    projects = (root / "projects").iterdir()
    subprocess.run([*pip, "wheel", "--no-index", "--no-build-isolation", "-w", root, *projects], check=True)
    subprocess.run([*pip, "install", "--no-index", "--target", root / "site-packages", *root.glob("*.whl")], check=True)
    return root


@pytest.mark.long
@pytest.mark.parametrize(
    ("folder", "where"),
    [
        ("local", "1"),
        ("site-packages", "1"),
        ("site-packages", "2"),
        pytest.param("site-packages", "dask", marks=pytest.mark.servers),
    ],
)
def test_each_run_starts_from_its_own_copy(folders, folder, where, tmp_path):
    write(tmp_path, {"study.py": STUDY})
    environment = os.environ | {"PYTHONPATH": os.pathsep.join([str(ROOT), str(folders / folder)])}
    command = [sys.executable, "study.py", where]
    done = subprocess.run(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True, check=True)
    assert json.loads(done.stdout) == [[3, 3, 3], [3, 3, 3], [1, 1, 1], 0, 0]


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Write a package's files to a folder site-packages, and import it under a new name."""
    name = f"package_{uuid.uuid4().hex}"

    def imported(files):
        write(tmp_path / "site-packages", {path.replace("NAME", name): text for path, text in files.items()})
        monkeypatch.syspath_prepend(tmp_path / "site-packages")
        return importlib.import_module(name)

    yield imported
    sys.modules.pop(name, None)


IMPORTS = [
    "import k8slab",
    "import k8slab.raft as raft",
    "import os.path as path, k8slab",
    "import os, \\\n    k8slab",
    "from k8slab import Cluster",
    "from k8slab.simulation import (\n    Load,\n)",
    "# A comment\n\n\nimport k8slab\n",
    '"""A docstring."""\r\nimport k8slab\r\n',
    "def later():\n    if True:\n        pass\n    import k8slab",
    "try: import k8slab\nexcept ImportError: pass",
    "x = 1; import k8slab",
    "lazy import k8slab",
    "lazy from k8slab import Cluster",
    'pattern = "\\d"\nimport k8slab',
    "type OfNewerPython[T] = list[T]\nimport k8slab",
    b"\xef\xbb\xbfimport k8slab",
    b"# coding: latin-1\nname = '\xe9'\nimport k8slab",
]
OTHERS = [
    "",
    "# import k8slab",
    '"""Use it like this:\n\nimport k8slab\n"""',
    'code = "x = 1; import k8slab"',
    "import k8slab_extras",
    "import other.k8slab",
    "import other as k8slab",
    "from other import a, k8slab",
    "from . import k8slab",
    "from .k8slab import adapter",
    "def generate(k8slab):\n    yield from k8slab",
    '"""An unfinished string\nimport k8slab',
    "if True:\n        k8slab = 1\n    wrong_indent = 2",
    b"\xff\xfe k8slab \x00",
]


@pytest.mark.parametrize("source", IMPORTS + OTHERS)
def test_installed_package_is_the_users_only_if_a_file_imports_k8slab(install, source):
    package = install({"NAME/__init__.py": "", "NAME/inner/unused.py": source})
    assert is_user_module(package.__name__) == (source in IMPORTS)
    assert not is_local_module(package.__name__)


@pytest.mark.parametrize(("source", "expected"), [("import k8slab", True), ("# k8slab", False)])
def test_installed_single_module_follows_the_same_rule(install, source, expected):
    assert is_user_module(install({"NAME.py": source, "neighbor.py": "import k8slab"}).__name__) == expected


@pytest.mark.parametrize(("source", "is_users"), [("", False), ("import k8slab", True)])
def test_package_in_a_target_folder_counts_as_installed(tmp_path, monkeypatch, source, is_users):
    library, script, later = (f"{kind}_{uuid.uuid4().hex}" for kind in ("library", "script", "later"))
    monkeypatch.syspath_prepend(tmp_path)

    def install_to_target(name, files):
        write(tmp_path, {**files, f"{name}-1.0.dist-info/RECORD": "".join(f"{path},sha256=x,1\n" for path in files)})
        importlib.invalidate_caches()

    write(tmp_path, {f"{script}.py": ""})
    install_to_target(library, {f"{library}/__init__.py": source, f"{library}/inner/part.py": ""})
    for name in (library, f"{library}.inner.part"):
        importlib.import_module(name)
        assert (is_local_module(name), is_user_module(name)) == (False, is_users)
    assert is_local_module(importlib.import_module(script).__name__)

    install_to_target(later, {f"{later}.py": ""})
    os.utime(tmp_path, ns=(0, 0))  # The file system's clock may not have moved since the first installation.
    assert not is_local_module(importlib.import_module(later).__name__)


@pytest.mark.skipif(os.name != "posix", reason="needs symbolic links")
def test_standard_library_behind_a_link_is_not_the_users(tmp_path, monkeypatch):
    (tmp_path / "python").symlink_to(os.path.dirname(json.__path__[0]))
    monkeypatch.setattr(json, "__file__", str(tmp_path / "python/json/__init__.py"))
    assert not is_user_module("json")
    monkeypatch.setattr(json, "__file__", str(tmp_path / "json/__init__.py"))
    assert is_user_module("json")


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="needs symbolic links")
def test_standard_library_is_found_if_the_prefix_is_a_link(tmp_path):
    (tmp_path / "python").symlink_to(sys.base_prefix)
    program = f"""
import collections, sys
sys.base_prefix = sys.base_exec_prefix = {str(tmp_path / "python")!r}
sys.modules.pop("sysconfig", None)
from k8slab._user_code.source_code import is_user_module
print(is_user_module("collections"), is_user_module("__main__"))
"""
    assert subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True) == "False True\n"


def test_library_object_is_copied_only_behind_a_plugin(install):
    explore = install({"NAME.py": EXPLORE}).Explore()
    assert copy_for_run(explore) is explore
    inputs = k8slab.Cluster.synthetic(3), k8slab.Workload.from_frame({"count": [4], "cpu": 1, "memory": "1Gi"})
    policy = k8slab.score_plugin(explore.score)
    k8slab.schedule(*inputs, copy_for_run(policy), progress=False)
    assert explore.decisions == 0
    k8slab.schedule(*inputs, policy, progress=False)
    assert explore.decisions == 4


@pytest.mark.long
def test_resumed_sweep_repeats_its_runs_only_after_an_installed_constant_changes(install, tmp_path):
    module = install({"NAME.py": "import k8slab\nFACTOR = 2\ndef scaled(size, seed):\n    return FACTOR * size"})

    def values():
        return k8slab.sweep(
            module.scaled, {"size": [5]}, 1, workers=1, out=tmp_path / "runs", resume=True, progress=False
        )

    assert [values().frame["value"].tolist() for _ in range(2)] == [[10], [10]]
    module.FACTOR = 3
    with pytest.warns(UserWarning, match="Repeating"):
        assert values().frame["value"].tolist() == [15]
