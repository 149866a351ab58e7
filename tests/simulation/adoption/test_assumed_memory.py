"""An answer names the assumed memory that keeps the HPA of a dump from scaling down."""

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim

POD = {"containers": [{"name": "main", "resources": {"requests": {"cpu": "1", "memory": "256Mi"}}}]}
TEMPLATE = {"metadata": {"labels": {"app": "web"}}, "spec": POD}
TARGET = {"type": "Utilization", "averageUtilization": 75}
SPECS = {
    "Deployment": {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": TEMPLATE},
    "HorizontalPodAutoscaler": {
        "scaleTargetRef": {"kind": "Deployment", "name": "web"},
        "maxReplicas": 30,
        "metrics": [{"type": "Resource", "resource": {"name": name, "target": TARGET}} for name in ("cpu", "memory")],
    },
}
DUMP = [
    {"kind": "Node", "metadata": {"name": "a"}, "status": {"allocatable": {"cpu": 64, "memory": "16Gi", "pods": 110}}},
    *({"kind": kind, "metadata": {"name": "web"}, "spec": spec} for kind, spec in SPECS.items()),
]


@pytest.mark.mostly_long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("usage", [None, {"default/web": sim.Usage(memory=0.75)}])
def test_memory_on_target_is_named_unless_the_user_gave_it(usage):
    load = sim.RecordedLoad(pd.Series([3, 1, 1, 1], index=[0, 300, 600, 900]))
    run = k8slab.Simulation.from_kubernetes(DUMP, loads={"default/web": load}, usage=usage).run("15m")
    assert run.frames.scaling["desired"].iloc[-1] == 3 / 0.75
    assert ("An assumed memory usage of 75 % of the request decided" in run.text) == (usage is None)
