"""The warnings with which an input was made are caveats of each run that uses it."""

import io
import pickle

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.notices import collected_warnings
from k8slab.experiments.sweeps.fingerprint import Fingerprinter

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4)
COMPLETE = pd.Series(1.0 + np.arange(20) % 2, index=pd.date_range("2027-01-04", periods=20, freq="5s"))
WITH_GAP = COMPLETE.mask((np.arange(20) // 4) == 2)
REPLY = {
    "status": "success",
    "warnings": ["PromQL warning: encountered a mix of histograms and floats"],
    "data": {"resultType": "matrix", "result": [{"metric": {}, "values": [[1.8e9, "1"], [1.8e9 + 60, "2"]]}]},
}
PRICES = "instance_type,cpu,memory,price_per_hour\nm5.large,2,8Gi,0.1\nt3.nano,2,0.25Gi,0.01\n"


def graph(rate):
    return {"call_graph": sim.CallGraph(cpu_time={"web": "5ms"}, rate=rate, goal="1s")}


def catalog():
    return sim.InstanceCatalogue.load(io.StringIO(PRICES))


DOUBTED = {
    "gap": lambda: {"loads": {"web": sim.RecordedLoad(WITH_GAP)}},
    "gap in a table": lambda: {"loads": sim.RecordedLoad.by_workload(pd.DataFrame({"web": WITH_GAP}))},
    "Prometheus": lambda: {"loads": {"web": sim.RecordedLoad.from_json(REPLY, cpu_per_unit=1)}},
    "gap in a rate": lambda: graph(WITH_GAP),
    "failures": lambda: {"faults": [sim.ListedFailures.from_file(io.StringIO("node,at,duration\na,10s,\nb,20s,5s"))]},
    "Karpenter's prices": lambda: {"autoscalers": [sim.Karpenter(catalogue=catalog())]},
    "a group's price": lambda: {
        "autoscalers": [sim.ClusterAutoscaler([sim.NodeGroup(name="pool", instance_type=catalog()["m5.large"])])]
    },
    "target": lambda: {"autoscalers": [sim.ThresholdAutoscaler("web", 1, 4, target_cpu=0.6)]},
}


@pytest.mark.parametrize("make", DOUBTED.values(), ids=DOUBTED)
def test_warning_of_an_input_is_a_caveat(make, tmp_path):
    with collected_warnings() as messages:
        settings = make()
    assert messages
    # A worker of a sweep gets its inputs as a pickle.
    run = k8slab.Simulation(NODES, WEB, **pickle.loads(pickle.dumps(settings))).run(30, progress=False)
    assert set(messages) <= set(run.caveats())


def test_stated_rule_and_another_workloads_gap_are_no_caveats():
    table = sim.RecordedLoad.by_workload(pd.DataFrame({"web": COMPLETE, "db": WITH_GAP}))
    for load in sim.RecordedLoad(WITH_GAP, gaps="hold"), table["web"]:
        assert k8slab.Simulation(NODES, WEB, loads={"web": load}).run(30, progress=False).caveats() == []


def test_kept_warning_does_not_outdate_the_stored_runs_of_a_sweep():
    warned, silent = sim.RecordedLoad(WITH_GAP), sim.RecordedLoad(WITH_GAP, gaps="hold")
    assert Fingerprinter().digest(warned) == Fingerprinter().digest(silent)


def test_advice_about_gaps_in_a_rate_works_as_printed():
    with collected_warnings() as messages:
        graph(WITH_GAP)
    (message,) = messages
    advice = message[message.index("RecordedLoad(") : message.index(")") + 1]
    with collected_warnings() as messages:
        graph(eval(advice, {"RecordedLoad": sim.RecordedLoad, "series": WITH_GAP}))
    assert messages == []
