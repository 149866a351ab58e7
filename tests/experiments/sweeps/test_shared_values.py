"""Runs of a sweep share no object, however large its collection, and other shared values are never shared silently."""

import warnings

import pytest

import k8slab
from k8slab.errors import InputWarning, StateConflict

NOTEBOOK = """
import collections, dataclasses, threading
import k8slab
from k8slab import simulation as sim

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "16Gi"})
PODS = k8slab.Workload.from_frame({"pod": ["p"], "cpu": 1, "memory": "1Gi"})

@dataclasses.dataclass
class Stats:
    uses: int = 0
    history: list = dataclasses.field(default_factory=list)
    nested: dict = dataclasses.field(default_factory=dict)

def used(stats):
    stats.uses += 1
    return stats.uses
"""
DEPENDENCE = "may not be independent"


def define(code):
    namespace = {"__name__": "__main__"}
    exec(NOTEBOOK + code, namespace)
    return namespace


def sweep(function, seeds=4, **options):
    return k8slab.sweep(function, {"x": [1]}, seeds, **{"workers": 1, "progress": False} | options)


COLLECTIONS = {
    "dict of 1,001": ("{n: Stats() for n in range(1001)}", "STATS[1000]"),
    "dict of 1,000": ("{n: Stats() for n in range(1000)}", "STATS[999]"),
    "list": ("[Stats() for _ in range(1500)]", "STATS[-1]"),
    "one among numbers": ("(*range(5000), Stats())", "STATS[-1]"),
    "nested": ("[{'stats': [Stats()]} for _ in range(1001)]", "STATS[-1]['stats'][0]"),
}


@pytest.mark.mostly_long
@pytest.mark.parametrize(("collection", "item"), COLLECTIONS.values(), ids=COLLECTIONS)
def test_each_run_starts_with_the_same_objects(collection, item):
    code = define(f"STATS = {collection}\ndef trial(x, seed): return used({item})")
    assert sweep(code["trial"]).frame["value"].tolist() == [1] * 4
    assert eval(item, code).uses == 0


def test_objects_whose_method_has_the_name_of_a_logs_are_copied():
    code = define("Stats.add = used\nSTATS = [Stats() for _ in range(1001)]\ndef trial(x, seed): return STATS[5].add()")
    assert sweep(code["trial"]).frame["value"].tolist() == [1] * 4


# A class reads the user's own variables, so no run has a copy of them.
PLUGIN = """
STATS = {collection}

class Counting:
    def score(self, score):
        score[:] = {expression}

def trial(x, seed):
    return k8slab.schedule(NODES, PODS, k8slab.score_plugin(Counting().score))
"""
UNCOPIED = COLLECTIONS | {
    "ordered dict": ("collections.OrderedDict(a=Stats())", "STATS['a']"),
    "deque": ("collections.deque([Stats()])", "STATS[0]"),
    "with locks": ("[Stats(history=threading.Lock()) for _ in range(1001)]", "STATS[-1]"),
    "deep": ("Stats()\nfor _ in range(60): STATS = [STATS]", "STATS" + "[0]" * 60),
}


@pytest.mark.long
@pytest.mark.parametrize(("collection", "item"), UNCOPIED.values(), ids=UNCOPIED)
def test_change_beyond_a_limit_of_the_search_warns_and_reading_does_not(collection, item):
    with pytest.warns(InputWarning, match=DEPENDENCE):
        sweep(define(PLUGIN.format(collection=collection, expression=f"used({item})"))["trial"], seeds=2)
    reading = define(PLUGIN.format(collection=collection, expression=f"{item}.uses"))
    assert sweep(reading["trial"], seeds=2).caveats() == []


def test_long_defaultdict_of_numbers_is_watched():
    code = "COUNTS = collections.defaultdict(int, dict.fromkeys(range(1001), 0))\n"
    code += "def trial(x, seed):\n COUNTS[5] += 1\n return COUNTS[5]"
    with pytest.warns(InputWarning, match=f"COUNTS.*{DEPENDENCE}"):
        sweep(define(code)["trial"])


@pytest.mark.parametrize("item", ["n", "str(n)", "(n, [n])", "collections.namedtuple('Row', 'n')(n) if n < 2 else n"])
def test_long_collection_of_data_is_not_copied(item):
    code = define(
        f"DATA = [{item} for n in range(2000)]\nagent = Stats()\ndef trial(x, seed): return id(DATA) + agent.uses"
    )
    assert set(sweep(code["trial"]).frame["value"]) == {id(code["DATA"])}


@pytest.mark.long
def test_long_log_of_objects_gets_the_entries_of_all_runs():
    code = define(
        "log = {'all': [Stats() for _ in range(1001)]}\n"
        "logging = k8slab.score_plugin(lambda score: log['all'].append(Stats()) or score.fill(0))"
    )
    k8slab.compare(code["NODES"], code["PODS"], [code["logging"]], seeds=3, workers=1, progress=False)
    assert len(code["log"]["all"]) == 1001 + 3


SHARING = """
class Changing:
    period = "1m"
    def __init__(self, items): self.items = items
    def reconcile(self, cluster, actions):
        self.items[-1].uses += 1
        actions.scale("web", 2)

class Reading:
    def __init__(self, items): self.by_row, self.seen = dict(enumerate(items)), []
    def score(self, score):
        score[:] = 0
        self.seen.append(self.by_row[len(self.by_row) - 1].uses)

def make(count):
    items = [Stats() for _ in range(count)]
    reader, web = Reading(items), sim.Deployment("web", {"cpu": 1})
    policy = k8slab.score_plugin(reader.score)
    return k8slab.Simulation(NODES, web, policy=policy, controllers=[Changing(items)]), reader
"""


@pytest.mark.long
@pytest.mark.parametrize("count", [3, 1001])
def test_controller_shares_the_objects_of_a_long_collection_with_a_plugin(count):
    simulation, reader = define(SHARING)["make"](count)
    simulation.run("2m")
    assert reader.seen[-1] > 0
    with pytest.raises(StateConflict, match="another run has changed"):
        simulation.run("2m")


@pytest.mark.long
def test_change_between_steps_is_recorded_among_many_variables():
    code = define(
        "TABLES = [dict.fromkeys(range(60), 0) for _ in range(5)]\n"
        "@k8slab.score_plugin\ndef mine(free_cpu_milli, score): score[:] = free_cpu_milli * (2 * TABLES[4][59] - 1)\n"
        "simulation = k8slab.Simulation(NODES, sim.Deployment('web', {'cpu': 1}), policy=mine)"
    )
    stepped = code["simulation"].start("3m").advance("1m")
    code["TABLES"][4][59] = 1
    stepped.actions.scale("web", 2)
    run = stepped.finish()
    assert run.frames.pods["node"].nunique() == 2
    assert run.counterfactual(seed=0, progress=False).other.frames.pods["node"].nunique() == 2


COUNTERS = {
    "global": "total = 0\ndef trial(x, seed):\n global total\n total += 1\n return total",
    "dict": "seen = {}\ndef trial(x, seed):\n seen[seed] = 1\n return len(seen)",
    "iterator": "numbers = iter(range(99))\ndef trial(x, seed): return next(numbers)",
    "plugin": "turns = [0]\n@k8slab.score_plugin\ndef mine(score):\n turns[0] += 1\n score[:] = turns[0]\n"
    "def trial(x, seed): return k8slab.schedule(NODES, PODS, mine)",
}


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("code", COUNTERS.values(), ids=COUNTERS)
def test_changed_value_gives_one_warning_and_the_same_caveat_for_any_workers(code):
    caveats = []
    for workers in 1, 2:
        with pytest.warns(InputWarning, match=DEPENDENCE) as caught:
            caveats.append(sweep(define(code)["trial"], workers=workers).caveats())
        assert len(caught) == 1
    assert caveats == [[str(caught[0].message)]] * 2


@pytest.mark.long
def test_workers_may_append_to_a_log():
    assert not sweep(define("log = []\ndef trial(x, seed): return log.append(seed) or 1")["trial"], workers=2).caveats()


def test_cache_in_the_calling_process_gives_no_warning():
    code = "cache = {}\ndef trial(x, seed):\n if x not in cache: cache[x] = 5\n return cache[x]"
    with warnings.catch_warnings(action="error"):
        assert sweep(define(code)["trial"]).caveats() == []
