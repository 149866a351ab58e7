"""`methods()` names a model by its class, and only an agent that has an advantage is said to have one."""

import warnings

import numpy as np
import pandas as pd
import pytest
lazy from sklearn.linear_model import Ridge
lazy from sklearn.pipeline import make_pipeline
lazy from sklearn.preprocessing import PolynomialFeatures, StandardScaler

import k8slab
from k8slab import simulation as sim
from tests.support.environments import make

pytestmark = pytest.mark.long


class Predictive:
    """Both a controller and a score plugin."""

    name = "predictive"
    period = "1m"
    highest = 100.0

    def __init__(self, model):
        self.model = model

    def reconcile(self, cluster, actions):
        pass

    def raw(self, decision):
        return np.zeros(len(decision.nodes))

    def normalize(self, raw, decision):
        return raw

    def arguments(self):
        return {"model": self.model}


def test_methods_name_a_model_by_its_class_and_a_number_by_its_value():
    pipeline = make_pipeline(StandardScaler(), PolynomialFeatures(), Ridge())
    assert "\n" in repr(pipeline)
    cluster, workload = k8slab.Cluster.synthetic(2), k8slab.Workload.synthetic(2)
    for model, text in ((pipeline, "model = Pipeline,"), (np.float64(2.5), "model = 2.5,")):
        run = k8slab.Simulation(cluster, workload, controllers=[Predictive(model)]).run("1m")
        for methods in (run.methods(), k8slab.schedule(cluster, workload, Predictive(model)).methods()):
            assert text in methods
            assert "\n" not in methods


def backtest(task, agent, rival):
    return k8slab.backtest(task.simulation(0), {"agent": agent, "hpa": rival}, until="40m", seeds=1, workers=1)


def counterfactual(task, agent, rival):
    return task.simulation(0, rival).run("40m").counterfactual(autoscalers=[agent])


@pytest.mark.parametrize("study", [backtest, counterfactual])
@pytest.mark.parametrize(
    ("flags", "is_favored"),
    [(None, False), ({"period": "1m", "sync_offset": 0}, False), ({"period": "1m", "sync_offset": "10s"}, True)],
)
def test_agent_is_favored_only_against_an_autoscaler_that_acts_at_other_times(study, flags, is_favored):
    # Each sample comes just before a call, so no scrape misses it.
    load = pd.Series(np.resize([4, 9], 41), index=(60 * np.arange(41) - 1).clip(min=0))
    task = make("Autoscaling", workload=sim.Deployment("web", {"cpu": 1}, replicas=8, load=load), until="40m")
    agent = task.as_controller(lambda observation, mask: min(int(65 * observation[3]) + 1, 50))
    rival = task.autoscaler if flags is None else sim.HorizontalAutoscaler("web", 1, 50, target=50, flags=flags)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        result = study(task, agent, rival)
    assert any("favors it" in str(item.message) for item in caught) == is_favored
    assert ("favors it" in result.text) == is_favored
