"""Settings objects in the words of a methods paragraph."""

import dataclasses
import re

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.methods.clauses import clause_sentences
from k8slab.analysis.methods.paragraphs import data_sentences
from k8slab.analysis.methods.setting_clauses import object_clauses
from k8slab.analysis.methods.setting_phrases import EFFECTS, WORDINGS
from k8slab.analysis.methods.size_text import cluster_clauses, demand_sentence, requests_text
from k8slab.simulation.health import fault_times
from k8slab.simulation.pod_autoscaling.horizontal import Policy


def words(*items):
    return " ".join(clause_sentences(object_clauses(items)))


def test_phrases_name_the_fields_of_their_classes():
    exported = [getattr(sim, name) for name in sim.__all__]
    classes = {base.__name__: base for kind in (*exported, Policy) if isinstance(kind, type) for base in kind.__mro__}
    for name, wording in WORDINGS.items():
        named = {
            *re.findall(r"\{(\w+)\}", " ".join([wording.subject, *wording.main, *wording.other])),
            *wording.omitted,
        }
        users = [kind for kind in classes.values() if classes[name] in kind.__mro__]
        assert named - {"s"} <= {field.name for kind in users for field in dataclasses.fields(kind)}, name
    assert set(EFFECTS) == set(fault_times.EFFECTS)


@pytest.mark.parametrize(
    ("item", "expected"),
    [
        (
            sim.Deployment("web", {"cpu": "500m", "memory": "1Gi"}, startup="2m", load=sim.Load(cpu="500m")),
            "The Deployment web had 1 replica, requests of 0.5 cores and 1 GiB per pod, a startup time of 2 min, and a "
            "mean CPU demand of 0.5 cores.",
        ),
        (
            sim.HorizontalAutoscaler("web", target=60, scale_down={"window": 0}),
            "The HorizontalPodAutoscaler of web had 1 to 10 replicas, a target CPU utilization of 60 %, a sync period "
            "of 15 s, a tolerance of 0.1 and a stabilization window of 0 s for scaling down.",
        ),
        (
            sim.NodeFailures(mtbf="8h", shape=0.7, repair="5m", repair_shape=0),
            "Independent node failures had a mean time between failures of 8 h per node (Weibull with shape 0.7) and a "
            "mean repair time of 5 min (constant).",
        ),
        (
            sim.NodeFailures(mtbf="8h", repair=None),
            "Independent node failures had a mean time between failures of 8 h per node (exponential) and no repair.",
        ),
        (
            sim.ListedFailures(
                events=[
                    *({"at": "5m", "node": node} for node in "abc"),
                    {"at": 540, "duration": "1m", "node": "d", "effect": "partition"},
                ]
            ),
            "We injected an outage of 3 nodes at 5 min for the rest of the run and a network partition of node d at "
            "9 min for 1 min.",
        ),
        (
            sim.PodHangs(mtbf="1h", duration="45s"),
            "Container hangs had a mean time between failures of 1 h per pod (exponential) and a fixed duration of "
            "45 s.",
        ),
        (
            sim.PodHangs(mtbf="1h", duration=None),
            "Container hangs had a mean time between failures of 1 h per pod (exponential) and an unlimited duration.",
        ),
        (
            sim.NodeFailures(mtbf="8h", repair="never"),
            "Independent node failures had a mean time between failures of 8 h per node (exponential) and repair set "
            "to never.",
        ),
        (sim.Deployment("web", {}), "The Deployment web had 1 replica and no requests."),
        (
            sim.Drain(node="a", at="5m", uncordon="30m"),
            "The drain of node a had its start at 5 min and an uncordon 30 min after its start.",
        ),
        (sim.Descheduler(), "The Descheduler descheduler had the default settings."),
        (
            sim.Descheduler(period="1m", evict_bare_pods=True),
            "The Descheduler descheduler had period set to 1 min and evict bare pods turned on.",
        ),
    ],
)
def test_object_is_one_sentence(item, expected):
    assert words(item) == expected


def test_millicores_of_a_load_are_not_minutes():
    web = sim.Deployment("web", {"cpu": 1}, load=pd.Series([0.2, 0.5], index=[0, 60]))
    assert words(web).endswith("a load given as a time series (2 samples over 2 min, peak CPU 500m).")


def test_listed_objects_follow_their_owner_with_their_own_sentences():
    text = words(sim.ClusterAutoscaler(groups=[{"name": name, "instance_type": "general-4"} for name in "ab"]))
    assert re.findall(r"The ([\w ]+) had", text) == ["Cluster Autoscaler", "node group a", "node group b"]


def test_objects_with_the_same_subject_stay_apart():
    assert "losses (number 2) had a probability of 0.2" in words(
        *(sim.LostHeartbeats(probability=p) for p in (0.1, 0.2))
    )


def test_users_class_is_described_by_its_own_names():
    @dataclasses.dataclass
    class Store:
        members: int
        notes: str

    assert words(Store(3, "x")) == "The Store had members set to 3 and notes set to <text 2d71>."


def test_long_value_is_left_to_the_manifest():
    web = sim.Deployment("web", {"cpu": 1}, labels={f"label-{number}": "x" * 40 for number in range(10)})
    assert words(web).endswith(" and the labels that the manifest gives.")


@pytest.mark.parametrize(
    ("cores", "expected"),
    [
        ([2, 2], "2 nodes (2 cores and 1 GiB each)."),
        ([2, 1, 2], "3 nodes. Of these, 1 had 1 core and 1 GiB, and 2 had 2 cores and 1 GiB."),
        ([1, 2, 3, 4], "4 nodes. Together they had 10 cores and 4 GiB."),
    ],
)
def test_few_sizes_of_nodes_are_listed_and_many_are_summed(cores, expected):
    cluster = k8slab.Cluster.from_frame({"node": list("abcd")[: len(cores)], "cpu": cores, "memory": "1Gi"})
    assert " ".join(clause_sentences(cluster_clauses(cluster, "had"))) == f"The cluster had {expected}"


def test_pods_are_described_by_their_requests_and_their_share_of_the_scarcest_resource():
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 100, "memory": "64Gi", "gpu": 10})
    pods = k8slab.Workload.from_frame({"pod": list("abcd"), "cpu": [1, 2, 3, 4], "memory": "8Gi", "gpu": [1, 1, 2, 4]})
    assert requests_text(pods) == "1 to 4 cores, 8 GiB and 1, 2 or 4 GPUs"
    assert demand_sentence(cluster, pods) == "Together they requested 80 % of the cluster's GPU capacity."


def test_generated_data_of_several_seeds_is_named_once():
    sources = [k8slab.Workload.synthetic(2, seed=seed).source for seed in range(5)]
    assert re.fullmatch(r"Data: Workload.synthetic\(2, classes=\d+\) with 5 seeds.", data_sentences(sources))
