"""No text in a user's objects and variables reaches a result, whatever the route."""

import enum
import json
import warnings
import zipfile
from collections import deque
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import PurePosixPath
from types import SimpleNamespace
from typing import NamedTuple
from urllib.parse import urlsplit

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab._user_code.fingerprint import stable_repr
from k8slab._user_code.redaction import redacted, redacted_value
from k8slab.errors import InputError
from k8slab.simulation.runtime.setting_text import value_text

# It is put together here, so that no line of a traceback has it.
MARKER = "".join(["zq", "xj", "kv"])
TOKEN = f"{MARKER}-global"


class Key(enum.Enum):
    LIVE = MARKER


class TextKey(enum.StrEnum):
    LIVE = MARKER


class Pair(NamedTuple):
    gain: float
    token: str


class Slotted:
    __slots__ = ("token",)

    def __init__(self):
        self.token = MARKER

    def __repr__(self):
        return self.token


class Private:
    _token = MARKER

    def __repr__(self):
        return self._token

    def __call__(self):
        pass


class Headers(dict):
    def __repr__(self):
        return MARKER


class Text(str):
    __slots__ = ()


def forms():
    """Return a text in each form in which a program can hold it."""
    cycle = [MARKER]
    cycle.append(cycle)
    deep = MARKER
    for _ in range(30):
        deep = [deep]
    return {
        "text": MARKER,
        "subclass": Text(MARKER),
        "bytes": MARKER.encode(),
        "bytearray": bytearray(MARKER.encode()),
        "path": PurePosixPath("/run", MARKER),
        "url": urlsplit(f"postgresql://lab:{MARKER}@db.invalid/x"),
        "key": {MARKER: 1, (MARKER, 2): 2, frozenset([MARKER]): 3},
        "nested": [({MARKER}, deque([MARKER]))],
        "long": [MARKER] * 2000,
        "cycle": cycle,
        "deep": deep,
        "enum": (Key.LIVE, TextKey.LIVE),
        "objects": [Pair(1, MARKER), Slotted(), Private(), Headers(), SimpleNamespace(name=MARKER)],
        "callables": [partial(print, MARKER, end=MARKER), partial(Private()), Private().__call__],
        "array": (np.array([MARKER]), np.str_(MARKER), np.array([MARKER], dtype=object)),
        "series": pd.Series([1.0], [MARKER], name=MARKER),
        "frame": pd.DataFrame({MARKER: [1.0]}),
        "error": ValueError(MARKER),
        "setting": sim.Health(detector=Detector(forms=None)),
    }


class Holder:
    """Holds the marker in all forms, and shows it in its repr."""

    constant = MARKER

    def __init__(self, token=MARKER):
        self.gain, self.token = 0.375, token
        vars(self).update({f"as_{name}": value for name, value in forms().items() if name != "cycle"})

    def __repr__(self):
        return f"Holder({self.token})"


@dataclass(frozen=True)
class Detector:
    token: str = MARKER
    forms: object = field(default_factory=Holder)
    memory: int = 1

    def deadlines(self, arrivals_ns):
        return arrivals_ns + 40 * 10**9


@dataclass(frozen=True, kw_only=True)
class Outages(sim.NodeFailures):
    token: str = MARKER
    forms: object = field(default_factory=Holder)


@dataclass(frozen=True)
class Service(sim.Deployment):
    token: str = MARKER


class Controller(Holder):
    period = "1m"

    def reconcile(self, cluster, actions):
        pass


class Scaler(Controller):
    scaled_workloads = ("web",)


class Reporter(Holder, k8slab.Reporter):
    def metrics(self, run):
        return {"mine": (1.0, "")}


class Arrivals(Holder):
    def times(self, until_ns, rng):
        return np.arange(0, until_ns, 60 * 10**9)


class Durations(Holder):
    def draw(self, count, rng):
        return np.full(count, 10**9)


class OfJob(Holder):
    def __call__(self, job):
        return 1.0

    def method(self, job):
        return 1.0


@dataclass
class Allocator:
    token: str = MARKER

    def __call__(self, jobs, capacity):
        return {job: job.pods for job in jobs[:1]}


class Score(Holder):
    name, highest = "mine", 100.0

    def raw(self, decision):
        return np.zeros(len(decision.nodes))

    def normalize(self, raw, decision):
        return raw

    def arguments(self):
        return {"gain": self.gain, "token": self.token, "headers": {MARKER: [MARKER]}, "path": self.as_path}


def functions_of_a_job():
    enclosed = MARKER

    def reads_variables(job, default=MARKER, *, several=(MARKER, 1)):
        return 1.0 if enclosed and TOKEN else 2.0

    def takes_arguments(first, job, token=""):
        return 1.0

    return [reads_variables, partial(takes_arguments, MARKER, token=MARKER), OfJob(), OfJob().method]


def policy(score=None):
    @k8slab.score_plugin
    def reads_global(score):
        score[:] = bool(TOKEN)

    base = k8slab.policy("best-fit").with_score(reads_global)
    return replace(base, name="custom", scores=(*base.scores, (score or Score(), 1)))


CLUSTER = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi"})
JOBS = k8slab.Workload.from_frame({"count": [3], "submit_s": 0, "duration_s": 60, "cpu": 1, "memory": "1Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, load=sim.Load(cpu=1))


def simulation():
    stream = sim.PodStream("stream", k8slab.Workload.synthetic(2), arrivals=Arrivals(), lifetimes=Durations())
    return k8slab.Simulation(
        CLUSTER,
        [WEB, Service("own", {"cpu": 1}), stream],
        policy=policy(),
        controllers=[Controller()],
        autoscalers=[Scaler()],
        reporters=[Reporter()],
        faults=[Outages(mtbf="1h")],
        health=sim.Health(detector=Detector(), compare={"other": Detector(memory=2)}),
        schedulers=sim.Schedulers(decision_time=Durations()),
    )


def run():
    return simulation().run("5m")


def run_of_jobs(number=0):
    functions = functions_of_a_job()

    return k8slab.Simulation(CLUSTER, JOBS, queue=k8slab.QueuePolicy(functions[number]), speed=functions).run("5m")


def counterfactuals():
    first, other = run(), f"{MARKER}-other"
    changes = [
        {"controllers": [Controller(other)], "autoscalers": [Scaler(other)], "policy": policy(Score(other))},
        {
            "faults": [Outages(mtbf="1h", token=other)],
            "health": replace(first.simulation.health, detector=Detector(other)),
        },
        {"faults": [], "controllers": [], "reporters": [Reporter(other)]},
    ]
    plain = k8slab.Simulation(CLUSTER, WEB).run("5m")
    added = plain.counterfactual(health=sim.Health(detector=Detector()), faults=[Outages(mtbf="1h")])
    of_jobs = run_of_jobs().counterfactual(queue=k8slab.QueuePolicy(OfJob(other)), speed=[OfJob(other)])
    return [*(first.counterfactual(**change) for change in changes), added, of_jobs]


def sweeps(folder):
    grid = {
        "value": [
            Detector(),
            Holder(),
            {"token": MARKER},
            (MARKER, 1),
            MARKER.encode(),
            Key.LIVE,
            partial(print, MARKER),
        ]
    }
    options = {"seeds": 2, "workers": 1, "progress": False}
    return [
        k8slab.sweep(lambda value, seed, token=MARKER: len(TOKEN) + seed, grid, out=folder / "labels", **options),
        k8slab.sweep(lambda size, seed: run(), {"size": [1]}, out=folder / "runs", **options | {"seeds": 1}),
        k8slab.sweep(partial(lambda size, seed, token: run_of_jobs(), token=MARKER), {"size": [1]}, **options),
    ]


def replay():
    queues = {f"q{number}": k8slab.QueuePolicy(order) for number, order in enumerate(functions_of_a_job())}
    return k8slab.replay(JOBS, CLUSTER, queues | {"shares": k8slab.QueuePolicy(allocate=Allocator())}, speed=OfJob())


def packing_suite():
    suite = k8slab.datasets.load_suite("packing")
    return suite.select(next(iter(suite.inputs)))


def job_suite():
    return k8slab.datasets.window_suite({"log": k8slab.datasets.example_trace(jobs=60)}, "1h", part="all", warmup="1h")


def load_suite():
    return k8slab.suite_from_loads(
        {"steps": pd.Series([2, 3] * 6, pd.date_range("2026-01-05", periods=12, freq="5min"))}, startup=0
    )


class Variant(raft.Raft):
    token = MARKER


@dataclass(frozen=True)
class VariantConfig(raft.RaftConfig):
    token: str = ""


@dataclass(frozen=True)
class Crash(raft.Crash):
    token: str = MARKER


def raft_results():
    lab = raft.RaftLab(3, protocol=Variant, config=VariantConfig(token=MARKER))
    return [lab, lab.run(Crash(500 * raft.MS, raft.LEADER), until="1s")]


ROUTES = {
    "simulation": lambda folder: [simulation(), run()],
    "jobs": lambda folder: [run_of_jobs(number) for number in range(4)],
    "counterfactual": lambda folder: counterfactuals(),
    "placement": lambda folder: [policy(), k8slab.schedule(CLUSTER, JOBS, policy())],
    "comparison": lambda folder: [k8slab.compare(CLUSTER, JOBS, [policy(), "first-fit"], seeds=2)],
    "replay": lambda folder: [replay()],
    "backtest": lambda folder: [k8slab.backtest(run(), {"a": Controller(), "b": Controller(f"{MARKER}-b")}, seeds=2)],
    "what-if": lambda folder: [k8slab.what_if(CLUSTER, JOBS, {"other": {"policy": policy(Score(TOKEN))}}, policy())],
    "suite of placements": lambda folder: [
        k8slab.compare(suite=packing_suite(), policies=[policy(), "first-fit"], seeds=1)
    ],
    "suite of replays": lambda folder: [k8slab.replay(suite=job_suite(), queues=[k8slab.QueuePolicy(OfJob()), "fcfs"])],
    "suite of loads": lambda folder: [k8slab.backtest(suite=load_suite(), autoscalers={"mine": Controller()}, seeds=1)],
    "sweep": sweeps,
    "raft": lambda folder: raft_results(),
}


def outputs_of(result, folder):
    """Return all that a result prints, by method, and save it."""
    outputs = {"repr": repr(result), "str": str(result)}
    for name in ("text", "answer", "methods", "manifest", "summary", "notices", "_repr_html_"):
        if hasattr(type(result), name):
            member = getattr(result, name)
            outputs[name] = str(member() if callable(member) else member)
    folder.mkdir()
    if hasattr(type(result), "to_html"):
        result.to_html(folder / "shared.html")
    if hasattr(type(result), "save"):
        result.save(folder)
    return outputs


def files_in(folder):
    contents = {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    for path in folder.rglob("*.zip"):
        with zipfile.ZipFile(path) as archive:
            contents |= {f"{path.name}/{name}": archive.read(name) for name in archive.namelist()}
    return {name: content.decode(errors="replace") for name, content in contents.items()}


@pytest.mark.long
@pytest.mark.parametrize("route", ROUTES)
def test_no_output_has_a_text_of_the_user(route, tmp_path, undrawn):
    outputs = {}
    with warnings.catch_warnings(record=True) as issued:
        warnings.simplefilter("always")
        for number, result in enumerate(ROUTES[route](tmp_path)):
            outputs |= {f"{number}.{name}": text for name, text in outputs_of(result, tmp_path / str(number)).items()}
    outputs |= files_in(tmp_path) | {"warnings": " ".join(str(warning.message) for warning in issued)}
    leaks = {name: text[max(at - 90, 0) : at + 20] for name, text in outputs.items() if (at := text.find(MARKER)) >= 0}
    assert not leaks, json.dumps(leaks, indent=1)
    assert route == "what-if" or any(name.endswith("shared.html") for name in outputs)


@pytest.mark.parametrize("form", forms())
def test_text_is_redacted_in_any_form(form):
    shown = redacted_value(forms()[form])
    assert MARKER not in f"{shown!r} {shown} {value_text(shown)}"
    assert stable_repr(shown) == stable_repr(redacted_value(forms()[form]))


def test_different_texts_have_different_checksums():
    assert redacted_value("a") != redacted_value("b")
    assert len(redacted_value({f"key {number}": 0 for number in range(900)})) == 900


def test_numbers_amounts_and_names_stay():
    values = [0.375, True, None, "7m", "1h 30m", "640Mi", {"cpu": 2}, sim.Deployment("web", {"cpu": "1"}), len]
    assert redacted_value(values) == values
    assert value_text(redacted_value(Key.LIVE)) == "live"
    fault = Outages(name="storm", mtbf="2h", nodes=["a"])
    assert repr(redacted(fault)).startswith("Outages(name='storm', enabled=True, mtbf='2h'")
    assert redacted(fault).nodes == fault.nodes
    assert fault.token == MARKER
    assert redacted(WEB) is WEB


@pytest.mark.long
def test_methods_and_manifest_state_the_numbers_of_a_controller():
    result = k8slab.Simulation(CLUSTER, WEB, autoscalers=[Scaler()]).run("2m")
    assert "gain = 0.375" in result.methods()
    (described,) = result.manifest()["autoscalers"]
    assert "gain=0.375, period='1m', scaled_workloads=('web',), token='<text " in described


@pytest.mark.long
def test_manifest_with_the_texts_of_a_plugin_is_rerun():
    class Named(Score):
        def arguments(self):
            return {"token": self.token, "headers": {MARKER: [MARKER]}}

    manifest = k8slab.compare(CLUSTER, JOBS, [policy(Named())], seeds=1).manifest()
    earlier = json.loads(json.dumps(manifest))
    earlier["policies"][0]["scores"][-1] |= Named().arguments()
    for recorded in (manifest, earlier):
        assert (
            k8slab.rerun(recorded, CLUSTER, JOBS, policies=[policy(Named())]).manifest()["result"] == manifest["result"]
        )
    earlier["policies"][0]["scores"][-1]["token"] = "another"
    with pytest.raises(InputError, match="does not match the manifest"):
        k8slab.rerun(earlier, CLUSTER, JOBS, policies=[policy(Named())])
