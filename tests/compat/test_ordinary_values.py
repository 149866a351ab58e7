"""Released programs treat settings and arguments as ordinary Python values."""

import pickle
from copy import deepcopy
from dataclasses import asdict, replace

import pytest
import yaml

import k8slab
from k8slab import simulation as sim
from k8slab.application.jobs.queue_policy import as_queues
from k8slab.errors import InputWarning, UnknownName
from k8slab.policies import as_policies
from k8slab.simulation.workloads.usage import is_default_share


@pytest.mark.parametrize("kind", [sim.Usage, sim.RandomUsage])
@pytest.mark.parametrize("copy", [replace, deepcopy, lambda usage: pickle.loads(pickle.dumps(usage))])
def test_default_shares_are_plain_floats_and_differ_from_given_ones(kind, copy):
    usage = copy(kind(cpu=0.6))
    assert kind(**yaml.safe_load(yaml.safe_dump(asdict(usage)))) == kind(**vars(usage)) == kind(0.6, 0.8)
    assert [is_default_share(usage, name) for name in ("cpu", "memory")] == [False, True]


def test_compare_runs_the_keys_of_a_mapping_to_colors():
    inputs = k8slab.Cluster.synthetic(3), k8slab.Workload.synthetic(5)
    with pytest.warns(InputWarning, match="ignoring its values, because 'red'"):
        result = k8slab.compare(*inputs, {"best-fit": "red", "first-fit": (0, 0, 1)}, seeds=1, progress=False)
    assert result.frame["policy"].tolist() == ["best-fit", "first-fit"]


def test_queues_are_the_keys_of_a_mapping_to_labels():
    with pytest.warns(InputWarning, match="'Backfilling'"):
        assert [queue.name for queue in as_queues({"fcfs": "FCFS", "easy": "Backfilling"})] == ["fcfs", "easy"]


@pytest.mark.parametrize("mapping", [{"mine": "best-fitt"}, {"best-fit": "best-fitt", "first-fit": "worst-fit"}])
def test_misspelled_policy_in_a_mapping_is_an_error(mapping):
    with pytest.raises(UnknownName, match="best-fitt"):
        as_policies(mapping)
