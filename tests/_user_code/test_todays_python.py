"""Lazy imports, deferred annotations, frozendict and sentinel work in hooks, in workers and in a resumed sweep."""

import runpy
import subprocess
import sys

import pytest

import k8slab

STUDY = """
import k8slab
lazy import tariffs
lazy from tariffs import FEE

UNSET = sentinel("UNSET")
FACTORS = frozendict(day=1)

def bill(hours: OnlyForTypeCheckers, seed, discount=UNSET):
    return hours * tariffs.RATE * FACTORS["day"] + FEE - (0 if discount is UNSET else discount)

if __name__ == "__main__":
    result = k8slab.sweep(bill, {"hours": [1, 3]}, seeds=[0], workers=2, out="stored", resume=True)
    print(result.frame["value"].tolist())
"""


@pytest.mark.long
def test_a_resumed_sweep_with_workers_follows_a_lazy_import(tmp_path):
    (tmp_path / "study.py").write_text(STUDY)
    printed = []
    for rate in (2, 500):
        (tmp_path / "tariffs.py").write_text(f"RATE = {rate}\nFEE = 1\n")
        command = [sys.executable, "-B", "study.py"]
        printed.append(subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout.strip())
    assert printed == ["[3, 7]", "[501, 1501]"]


def test_the_runs_of_a_sweep_copy_an_object_in_a_frozendict():
    class Learner:
        steps = 0

        def step(self):
            self.steps += 1
            return self.steps

    learners = frozendict(main=Learner())
    result = k8slab.sweep(lambda size, seed: learners["main"].step(), {"size": [1]}, seeds=3, workers=1, progress=False)
    assert result.frame["value"].tolist() == [1, 1, 1]


@pytest.mark.parametrize(("edit", "is_repeated"), [(("import", "# A remark.\nimport"), False), (("3.0", "4.0"), True)])
def test_only_an_edit_of_an_annotated_class_repeats_stored_runs(tmp_path, monkeypatch, capsys, edit, is_repeated):
    study = (
        "import k8slab\n"
        "class Tuning:\n"
        "    gain: float = 3.0\n"
        "def trial(size, seed):\n"
        "    print('computed')\n"
        "    return size * Tuning.gain\n"
        "k8slab.sweep(trial, {'size': [1]}, seeds=3, workers=1, out='stored', resume=True, progress=False)\n"
    )
    monkeypatch.chdir(tmp_path)
    for name, text in (("first.py", study), ("second.py", study.replace(*edit))):
        (tmp_path / name).write_text(text)
        capsys.readouterr()
        with pytest.warns() if is_repeated and name == "second.py" else monkeypatch.context():
            runpy.run_path(name, run_name="__main__")
    assert capsys.readouterr().out.count("computed") == (3 if is_repeated else 1)  # One is the check.


HOOKS = """
import k8slab
lazy import math

UNSET = sentinel("UNSET")
WEIGHTS = frozendict(cpu=-1)

def tight(free_cpu_milli: Missing, score: Missing) -> None:
    score[:] = WEIGHTS.get("gpu", UNSET) is UNSET and WEIGHTS["cpu"] * math.e
    score *= free_cpu_milli

def tight_node(node: Missing, pod: Missing) -> float:
    return -math.sqrt(node.free_cpu_milli)

def last(nodes: Missing, pods: Missing, feasible: Missing):
    return [math.floor(len(nodes) + WEIGHTS["cpu"])] * len(pods)

def longest(job: Missing) -> float:
    return WEIGHTS["cpu"] * math.e * job.estimate_s

class Counting:
    period = "1m"
    state = frozendict(last=UNSET)

    def reconcile(self, cluster: Missing, actions: Missing) -> None:
        self.was_unset = getattr(self, "was_unset", self.state["last"] is UNSET)
        self.state = frozendict(last=math.floor(cluster.time_s))
"""


def test_every_hook_takes_them(tmp_path):
    (tmp_path / "hooks.py").write_text(HOOKS)
    code = runpy.run_path(str(tmp_path / "hooks.py"), run_name="__main__")
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": [4, 2], "memory": "8Gi"})
    jobs = k8slab.Workload.from_frame({"pod": ["p", "q"], "cpu": 1, "memory": "1Gi", "duration_s": [10, 20]})
    for policy in (k8slab.score_plugin(code["tight"]), k8slab.batch_policy(code["last"])):
        assert k8slab.schedule(cluster, jobs, policy).to_frame()["node"].tolist() == ["b", "b"]
    assert k8slab.node_score(code["tight_node"]).name == "tight_node"
    small = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 1, "memory": "8Gi"})
    queue = k8slab.QueuePolicy(code["longest"])
    run = k8slab.Simulation(small, jobs, queue=queue, controllers=[code["Counting"]()]).run("2m", progress=False)
    assert run.frames.pods["pending_s"].tolist() == [20, 0]
    assert run.controllers["Counting"].was_unset
