"""A run may not draw from a generator that was made outside the sweep's function."""

import random
import sys

import numpy as np
import pytest

import k8slab
from k8slab.errors import InputError

NOTEBOOK = """
import collections, copy, functools, random, types
import numpy as np, pandas as pd, scipy.stats
import k8slab
from k8slab import simulation as sim

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
calls = []

class Agent:
    period = "1m"

    def __init__(self, rng):
        self.rng = rng

    def reconcile(self, cluster, actions):
        self.rng.random()

def simulated(controller, seed):
    return k8slab.Simulation(NODES, sim.Deployment("web", {"cpu": 1}), controllers=[controller], seed=seed).run("2m")
"""
REFUSAL = r"made outside the sweep's function.*np\.random\.default_rng\(seed\)"
RNG = "rng = np.random.default_rng(0)"
# The code before the function, and what the function returns.
REFUSED = {
    "global": (RNG, "rng.random()"),
    "random": ("rng = random.Random(0)", "rng.random()"),
    "legacy": ("rng = np.random.RandomState(0)", "rng.normal()"),
    "unseeded": ("rng = np.random.default_rng()", "rng.random()"),
    "spawn": (RNG, "rng.spawn(1)[0].random()"),
    "seed sequence": ("root = np.random.SeedSequence(0)", "np.random.default_rng(root.spawn(1)[0]).random()"),
    "bound method": ("draw = random.Random(0).random", "draw()"),
    "helper": (RNG + "\ndef draw(): return rng.random()", "draw()"),
    "closure": ("draw = (lambda rng: lambda: rng.random())(np.random.default_rng(0))", "draw()"),
    "default": ("def draw(rng=np.random.default_rng(0)): return rng.random()", "draw()"),
    "partial": ("draw = functools.partial(np.random.default_rng(0).uniform, 0)", "draw(1)"),
    "attribute": ("agent = Agent(np.random.default_rng(0))", "agent.rng.random()"),
    "attribute of random": ("agent = Agent(random.Random(0))", "agent.rng.random()"),
    "attribute of a class": ("Agent.shared = np.random.default_rng(0)", "Agent.shared.random()"),
    "namespace": ("config = types.SimpleNamespace(rng=np.random.default_rng(0))", "config.rng.random()"),
    "long list": ("items = [*range(5000), np.random.default_rng(0)]", "items[-1].random()"),
    "iterator": (RNG + "\ndraws = iter(rng.random, None)", "next(draws)"),
    "passed to pandas": (RNG, "pd.Series([1, 2]).sample(1, random_state=rng).item()"),
    "in a library": ("law = scipy.stats.norm()\nlaw.random_state = 0", "law.rvs()"),
    "made on first use": ("shared = functools.cache(lambda: np.random.default_rng(0))", "shared().random()"),
    "behind a cache": ("rng = random.Random(0)\ndraw = functools.cache(lambda seed: rng.random())", "draw(seed)"),
    "one combination": (RNG, "rng.random() if x == 2 else 0"),
    "failed run": (RNG, "rng.random() / None"),
    "controller": ("agent = Agent(np.random.default_rng(0))", "simulated(agent, seed)"),
    "plugin": (
        RNG + "\nnoisy = k8slab.score_plugin(lambda score: score.fill(rng.random()))",
        "k8slab.schedule(k8slab.Cluster.synthetic(3), k8slab.Workload.synthetic(3), noisy)",
    ),
}
ACCEPTED = {
    "from the seed": (RNG, "np.random.default_rng(seed).random()"),
    "made the inputs": (RNG + "\ninputs = {'rng': rng, 'sizes': rng.random(9)}", "inputs['sizes'][seed]"),
    "object made the inputs": ("agent = Agent(random.Random(0))\nagent.n = agent.rng.random()", "agent.n + seed"),
    "no state": ("rng = random.SystemRandom()", "0 * rng.random()"),
    "own copy": (RNG, "copy.deepcopy(rng).random(9)[seed]"),
    "seeded in place": ("rng = random.Random(0)", "rng.seed(seed) or rng.random()"),
    "attribute seeded in place": (
        "agent = Agent(np.random.RandomState(0))",
        "agent.rng.seed(seed) or agent.rng.normal()",
    ),
    "assigned anew": (
        RNG + "\ndef reset(seed):\n global rng\n rng = np.random.default_rng(seed)",
        "reset(seed) or rng.random()",
    ),
    "global seeded inside": ("from random import seed as reset, uniform", "reset(seed) or uniform(0, 1)"),
    "new controller": ("", "simulated(Agent(np.random.default_rng(seed)), seed).until_ns"),
}


def define(setup, result):
    namespace = {"__name__": "__main__"}
    exec(f"{NOTEBOOK}{setup}\ndef trial(x, seed):\n    calls.append(seed)\n    return {result}", namespace)
    return namespace["trial"]


def sweep(function, grid=None, **options):
    return k8slab.sweep(function, grid or {"x": [1, 2]}, **{"seeds": 3, "workers": 1, "progress": False} | options)


@pytest.mark.mostly_long
@pytest.mark.filterwarnings("ignore:Plugin .* draws random numbers")
@pytest.mark.parametrize("case", REFUSED.values(), ids=REFUSED)
def test_draw_from_an_outside_generator_is_refused(case):
    with pytest.raises(InputError, match=REFUSAL):
        sweep(define(*case))


@pytest.mark.mostly_long
@pytest.mark.parametrize("case", ACCEPTED.values(), ids=ACCEPTED)
def test_other_uses_give_the_numbers_of_a_plain_loop(case):
    direct = define(*case)
    assert sweep(define(*case)).frame["value"].tolist() == [direct(x, seed) for x in (1, 2) for seed in range(3)]


def test_first_such_run_ends_the_sweep_and_names_the_variable():
    trial = define(*REFUSED["helper"])
    with pytest.raises(InputError, match="generator in 'rng'") as caught:
        sweep(trial)
    assert (trial.__globals__["calls"], caught.value.partial) == ([0], None)


def test_generator_in_the_grid_or_in_a_metric_is_refused():
    generator = np.random.default_rng(0)
    with pytest.raises(InputError, match="generator in the parameter 'x'"):
        sweep(lambda x, seed: x.random(), {"x": {"mine": generator}})
    with pytest.raises(InputError, match=REFUSAL):
        sweep(lambda x, seed: 1, metrics={"noise": lambda result: generator.random()})


def test_generators_that_a_log_keeps_cost_no_further_call():
    trial = define("kept = {}\ndef keep(seed): kept[seed] = Agent(random.Random(seed))", "keep(seed) or 1")
    sweep(trial)
    assert len(trial.__globals__["calls"]) == 6


@pytest.fixture
def module(tmp_path, monkeypatch):
    """Write the module `my_draws`."""
    monkeypatch.syspath_prepend(tmp_path)
    yield (tmp_path / "my_draws.py").write_text
    sys.modules.pop("my_draws", None)


@pytest.mark.long
@pytest.mark.parametrize("workers", [1, 2])
def test_module_that_the_function_imports_is_refused_even_with_one_run_per_worker(module, workers):
    module("import random\nrng = random.Random(0)")

    def trial(x, seed):
        import my_draws

        return my_draws.rng.random()

    with pytest.raises(InputError, match=REFUSAL):
        sweep(trial, seeds=1, workers=workers)


@pytest.mark.long
def test_workers_refuse_too():
    with pytest.raises(InputError, match=REFUSAL):
        sweep(define(*REFUSED["global"]), workers=2)


@pytest.mark.long
def test_workers_do_not_repeat_the_draws_of_a_global_generator_that_a_module_has_seeded(module):
    module(
        "import random, numpy as np\nrandom.seed(0)\nnp.random.seed(0)\n"
        "def trial(x, seed): return {'a': random.random(), 'b': np.random.rand()}"
    )
    state = random.getstate()
    frame = sweep(__import__("my_draws").trial, seeds=1, workers=2).frame
    random.setstate(state)
    assert frame[["a", "b"]].nunique().tolist() == [2, 2]
