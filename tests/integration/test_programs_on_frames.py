"""Ordinary programs on frames, which give the same answers in release 0.10.0."""

import copy
import dataclasses
import pickle

import pytest

import k8slab
from tests.compat.pickled_results import PRICES, loaded, nodes, pods, questions, run, sweep

pytestmark = [
    pytest.mark.long,
    pytest.mark.usefixtures("undrawn"),
    pytest.mark.filterwarnings("ignore:The inplace keyword"),
]


def test_subclass_corrects_a_metric():
    @dataclasses.dataclass(frozen=True, eq=False)
    class Warm(k8slab.Sweep):
        def __post_init__(self):
            object.__setattr__(self, "frame", self.frame.assign(twice=self.frame["twice"] - self.frame["seed"]))

    result = sweep()
    warm = Warm(**{field.name: getattr(result, field.name) for field in dataclasses.fields(result)})
    assert warm.means("twice")["twice"].tolist() == [2, 4]


def test_subclass_overrides_the_frame():
    other = run().counterfactual(policy="most-allocated")

    class Short(type(other)):
        @property
        def frame(self):
            return super().frame.head(2)

    other.__class__ = Short
    assert len(other.to_frame()) == 2


def test_replace_and_asdict_take_the_edits_and_copies_keep_them():
    result = sweep()
    result.frame["twice"] *= 10
    assert dataclasses.replace(result).means("twice")["twice"].tolist() == [25, 45]
    assert dataclasses.asdict(result)["frame"]["twice"].sum() == 140
    for one in copy.copy(result), copy.deepcopy(result), pickle.loads(pickle.dumps(result)):
        assert (one.frame["twice"].sum(), one.to_frame()["twice"].sum()) == (140, 14)


def test_assignment_to_a_copy_of_a_replay_is_saved():
    original = k8slab.replay(pods(), nodes(), ["fcfs", "sjf"], workers=1)
    result = copy.copy(original)
    result.frame = result.frame.assign(wait_mean=[7.0, 9.0])
    result.jobs = result.jobs.assign(team="north")
    back = loaded(result)
    assert back.means("wait_mean")["wait_mean"].tolist() == [7, 9]
    assert "team" in back.jobs
    assert original.frame["wait_mean"].round().tolist() == [20, 20]


def test_reporter_sees_assigned_pods_and_keeps_its_own_column():
    class Cores(k8slab.Reporter):
        def frames(self, run):
            run.frames.pods["cores"] = run.frames.pods["cpu_milli"] / 1000
            return {}

        def metrics(self, run):
            return {"cores": (run.frames.pods["cores"].sum(), "count")}

    result = k8slab.Simulation(nodes(), pods(), reporters=[Cores()]).run("5m")
    result.frames.pods = result.frames.pods.query("pod != 'r'")
    assert result.metrics["cores"][0] == 6
    assert result.to_frame()["pod"].tolist() == ["p", "q"]
    assert "cores" not in result.frames.pods


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_tables_of_a_plan_are_renamed_for_a_slide():
    plan = questions().consolidate(PRICES)
    before = plan.to_dict()
    for frame in plan.moves, plan.usage, plan.limits:
        frame.rename(columns=str.upper, inplace=True)
    back = pickle.loads(pickle.dumps(plan))
    assert plan.to_dict() == back.to_dict() == before
    assert "NODE" in back.usage


def test_table_of_a_loaded_replay_keeps_a_note_in_a_pickle():
    result = loaded(k8slab.replay(pods(), nodes(), ["fcfs", "sjf"], workers=1))
    result.jobs["note"] = "checked"
    assert "note" in pickle.loads(pickle.dumps(result)).jobs


def test_assigned_frame_is_completed_afterward():
    result = k8slab.replay(pods(), nodes(), ["fcfs", "sjf"], workers=1)
    result.frame = rows = result.to_frame()
    rows["wait_mean"] = 5
    assert result.means("wait_mean")["wait_mean"].tolist() == [5, 5]


@pytest.mark.long
def test_assigned_frames_replace_those_of_a_run():
    workloads = [k8slab.simulation.Deployment("web", {"cpu": 1}, replicas=count) for count in (2, 3)]
    first, second = (k8slab.Simulation(k8slab.Cluster.synthetic(2), web).run("1m") for web in workloads)
    first.frames = second.frames
    assert len(first.to_frame()) == len(first.frames.pods) == 3
