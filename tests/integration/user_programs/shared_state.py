"""Callbacks that share state, in repeated runs and sweeps. See run.py and prelude.py."""


# %% callbacks_share_an_object
# The controller turns the sign, in the counterfactual as in a direct run.
@dataclasses.dataclass
class State:
    sign: int = 1


state = State()


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = state.sign * free_cpu_milli


class Night:
    period = "1m"

    def reconcile(self, cluster, actions):
        state.sign = -1 if cluster.time_s == 120 else 1
        actions.scale("web", 8 if cluster.time_s >= 120 else 4)


run = Simulation(CLUSTER, WEB, policy=mine, controllers=[Night()]).run("5m")
expect((nodes(run), nodes(run.counterfactual(seed=1).other)), ("abcdaaaa", "abcdaaaa"))


# %% callbacks_share_a_global_beside_an_object
# The score also reads an object. It still sees the controller's assignment.
@dataclasses.dataclass
class Config:
    gain: int = 2


config, sign = Config(), 1


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = config.gain * sign * free_cpu_milli


class Night:
    period = "1m"

    def reconcile(self, cluster, actions):
        global sign
        sign = -1 if cluster.time_s == 120 else 1
        actions.scale("web", 8 if cluster.time_s >= 120 else 4)


run = Simulation(CLUSTER, WEB, policy=mine, controllers=[Night()]).run("5m")
expect((nodes(run), nodes(run.counterfactual(seed=1).other)), ("abcdaaaa", "abcdaaaa"))


# %% second_counterfactual_still_shares_state
# Each controller sends all pods to its own node. The second run begins with the bonus of the first.
allow_warning("may not be independent")
bonus = np.zeros(4)


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = free_cpu_milli + bonus


@dataclasses.dataclass
class Steer:
    node: int
    period = "1m"

    def reconcile(self, cluster, actions):
        bonus[:] = 1e6 * np.eye(4)[self.node]
        actions.scale("web", 3)


run = Simulation(CLUSTER, sim.Deployment("web", {"cpu": 1}, replicas=0), policy=mine).run("3m")
expect([nodes(run.counterfactual(controllers=[Steer(node)]).other) for node in (1, 2)], ["bbb", "ccc"])


# %% edit_of_one_value_leaves_the_others_shared
# The run's sign spreads the first pods, and the added controller sends the others to node d.
sign, bonus = 1, np.zeros(4)


def rate(free):
    return sign * free + bonus


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = rate(free_cpu_milli)


class Steer:
    period = "1m"

    def reconcile(self, cluster, actions):
        bonus[3] = 1e6
        actions.scale("web", 8)


run = Simulation(CLUSTER, WEB, policy=mine).run("3m")
sign = -1
expect(nodes(run.counterfactual(controllers=[Steer()]).other), "abcddddd")


# %% sweep_sets_a_config_in_a_helper
# A plain loop gives 5 and 7 pods.
class Config:
    n = 4


config = Config()


class Fixed:
    period, scaled_workloads = "1m", ["web"]

    def reconcile(self, cluster, actions):
        actions.scale("web", config.n)


def configure(n):
    config.n = n


def trial(n, seed):
    configure(n)
    return {"pods": len(Simulation(CLUSTER, WEB, autoscalers=[Fixed()]).run("3m").frames.pods)}


expect(k8slab.sweep(trial, {"n": [5, 7]}, 1, workers=1).frame.pods.tolist(), [5, 7], or_warning="config")


# %% sweep_sets_a_global_beside_an_instance
# A plain loop gives 5 and 7 pods. The warning also comes from a worker.
class Fixed:
    period, scaled_workloads = "1m", ["web"]

    def reconcile(self, cluster, actions):
        actions.scale("web", wanted)


scaler, wanted = Fixed(), 4


def trial(n, seed):
    global wanted
    wanted = n
    return {"pods": len(Simulation(CLUSTER, WEB, autoscalers=[scaler]).run("3m").frames.pods)}


expect(k8slab.sweep(trial, {"n": [5, 7]}, 1, workers=2).frame.pods.tolist(), [5, 7], or_warning="wanted")


# %% sweep_sets_a_config_that_a_class_holds
# A plain loop gives 5 and 7 pods.
class Config:
    n = 4


config = Config()


class Fixed:
    period, scaled_workloads, settings = "1m", ["web"], config

    def reconcile(self, cluster, actions):
        actions.scale("web", self.settings.n)


def trial(n, seed):
    config.n = n
    return {"pods": len(Simulation(CLUSTER, WEB, autoscalers=[Fixed()]).run("3m").frames.pods)}


expect(k8slab.sweep(trial, {"n": [5, 7]}, 1, workers=1).frame.pods.tolist(), [5, 7], or_warning="config")


# %% sweep_passes_its_config
# This is the form that the warning shows.
class Config:
    n = 4


config = Config()


class Fixed:
    period, scaled_workloads = "1m", ["web"]

    def __init__(self, config):
        self.config = config

    def reconcile(self, cluster, actions):
        actions.scale("web", self.config.n)


def trial(n, seed):
    config.n = n
    return {"pods": len(Simulation(CLUSTER, WEB, autoscalers=[Fixed(config)]).run("3m").frames.pods)}


expect(k8slab.sweep(trial, {"n": [5, 7]}, 1, workers=1).frame.pods.tolist(), [5, 7])


# %% compared_plugins_share_an_object
# The filter counts the decisions, and the score packs from the second one on.
class Counter:
    calls = 0


counter = Counter()


@k8slab.filter_plugin
def counting(free_cpu_milli, feasible):
    counter.calls += 1
    feasible[:] = True


class Mine:
    name, highest = "mine", 1e9

    def raw(self, decision):
        return (-1.0 if counter.calls else 1.0) * decision.free[0]

    def normalize(self, raw, decision):
        return raw


policy = k8slab.policies.as_policy(Mine()).with_filter(counting)
expect(k8slab.compare(CLUSTER, PODS, [policy], 1, workers=1).frame.nodes_used.tolist(), [1], or_warning="counter")


# %% journal_pattern
# A stored run is repeated with another pattern or other flags, and otherwise only as a check.
import re
from pathlib import Path


def trial(text, seed):
    with open("calls", "a") as file:
        file.write("x")
    return {"found": len(pattern.findall(text))}


allow_warning("pattern")
got = []
for pattern in (re.compile("a"), re.compile("b"), re.compile("b", re.I), re.compile("b", re.I)):
    got += k8slab.sweep(trial, {"text": ["abbB"]}, 2, workers=1, out="o", resume=True).frame.found.tolist()[:1]
expect((got, len(Path("calls").read_text())), ([1, 2, 3, 3], 2 + 2 + 2 + 1))


# %% function_in_a_collection
# A function is found in every kind of collection, so the pods are packed.
def pack(free):
    return -free


@k8slab.score_plugin
def mine(free_cpu_milli, score):
    score[:] = pack(free_cpu_milli) if pack in enabled else free_cpu_milli


for enabled in ([pack], {pack}, (pack,), collections.Counter([pack])):
    expect(nodes(k8slab.schedule(CLUSTER, PODS, mine)), "aaaaaaaa")
