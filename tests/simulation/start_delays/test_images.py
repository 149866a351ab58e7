"""The order in which a node pulls images, the names of one image, and pull policies."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.errors import InputError, InputWarning
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, running
from tests.support.simulation.start_delays import PULLS, pods, simulate

DIGEST = "sha256:" + "0f" * 32
ANY_IMAGE = sim.ImagePulls("1G", "100M")


@pytest.mark.parametrize(
    ("images", "starts_s"),
    [
        (["small;medium"], [30]),
        (["small", "medium"], [10, 20]),
        (["medium", "medium;small"], [20, 30]),
        (["large;small", "small"], [40, 10]),
    ],
    ids=["one pod", "two pods", "after a shared pull", "before another pod's later pull"],
)
def test_parallel_pulls_take_the_images_of_one_pod_in_turn(images, starts_s):
    run = simulate(pods("xy"[: len(images)], image=images), sim.ImagePulls(PULLS.sizes, "100M", serial=False))
    assert run.frames.start_delays.groupby("pod", observed=True)["start_s"].max().tolist() == starts_s


@pytest.mark.parametrize(
    ("first", "second", "outcome"),
    [
        (f"web@{DIGEST}", f"docker.io/library/web:2@{DIGEST}", "held"),
        (f"host:5000/web:1@{DIGEST}", f"host:5000/web:2@{DIGEST}", "held"),
        (f"host:5000/web@{DIGEST}", f"host:6000/web@{DIGEST}", "fetched"),
        (f"web:2@{DIGEST}", f"web:2@{DIGEST[:-1]}0", "fetched"),
        ("web:2", f"web:2@{DIGEST}", "fetched"),
    ],
)
def test_digest_identifies_an_image_whatever_its_tag(first, second, outcome):
    run = simulate(pods("xy", image=[first, second], submit_s=[0, 50]), ANY_IMAGE)
    assert run.frames.start_delays["outcome"].tolist() == ["fetched", outcome]


def test_size_of_a_digest_applies_to_each_of_its_tags():
    pulls = sim.ImagePulls({f"web:1@{DIGEST}": "1G"}, "100M")
    assert simulate(pods("x", image=f"web@{DIGEST}"), pulls).metrics["start_delay_max"][0] == 10
    with pytest.raises(InputError, match="'web:1' is unknown"):
        simulate(pods("x", image="web:1"), pulls)


def template(image, policy):
    spec = pod_spec()
    spec["containers"][0] |= {"image": image, "imagePullPolicy": policy}
    return spec


def of_manifest(spec, **settings):
    return k8slab.Simulation.from_kubernetes([node("a"), manifest("Deployment", "web", spec)], **settings)


def of_workload(spec, **settings):
    workload = k8slab.Workload.from_kubernetes([{"kind": "Pod", "metadata": {"name": "web"}, "spec": spec}])
    return k8slab.Simulation(k8slab.Cluster.from_kubernetes([node("a")]), workload, **settings)


def of_snapshot(spec, **settings):
    objects = [node("a"), *running("Deployment", "web", "a", spec)]
    return k8slab.Simulation.from_kubernetes(list(map(redact, objects)), **settings)


@pytest.mark.mostly_long
@pytest.mark.parametrize("make", [of_manifest, of_workload, of_snapshot])
@pytest.mark.parametrize(("image", "policy"), [("web:1", "Always"), ("web:latest", None), ("web", None)])
def test_pull_policy_always_gives_a_notice_if_pulls_are_simulated(make, image, policy):
    with pytest.warns(InputWarning, match=f"imagePullPolicy is Always for 1 image, such as '{image}'"):
        run = make(template(image, policy), start_delays=ANY_IMAGE).run(30)
    assert [notice.code for notice in run.notices] == ["pull-policy"]
    assert not make(template(image, policy)).run(30).notices


@pytest.mark.mostly_long
@pytest.mark.parametrize(("image", "policy"), [("web:1", None), ("web", "IfNotPresent"), (f"web@{DIGEST}", None)])
def test_other_pull_policies_give_no_notice(image, policy):
    assert not of_manifest(template(image, policy), start_delays=ANY_IMAGE).run(30).notices
