"""A ScaledObject acts as the HorizontalPodAutoscaler that KEDA creates for it."""

import pytest

import k8slab
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError
from k8slab.simulation import Deployment, Load
from tests.support.kubernetes.applications import autoscaler, cluster_of, scaled_object, stored
from tests.support.kubernetes.cluster_objects import manifest, node, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
CPU = {"type": "cpu", "metricType": "Utilization", "metadata": {"value": "50"}}
CRON = {"type": "cron", "metadata": {"start": "0 6 * * *", "end": "0 20 * * *", "desiredReplicas": "9"}}
WEB = manifest("Deployment", "web")


def scaler(*triggers, annotations=(), **spec):
    made = scaled_object(**{"triggers": list(triggers or [CPU]), "minReplicaCount": 4, "maxReplicaCount": 12, **spec})
    annotations = {f"autoscaling.keda.sh/{key}": value for key, value in dict(annotations).items()}
    return merged(made, {"metadata": {"annotations": annotations}})


def simulation_of(*objects, **settings):
    return k8slab.Simulation.from_kubernetes([node("a", cpu="64"), *objects], **settings)


def final_pods(simulation):
    return int(simulation.run("15m", progress=False).frames.pods["outcome"].eq("running").sum())


def keda_notice(*objects):
    return {notice.code: notice.message for notice in simulation_of(*objects).cluster.notices}.get("keda")


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("cores", "changes", "pods"),
    [
        (4, {}, 8),
        (1, {}, 4),
        (9, {}, 12),
        (
            4,
            {"advanced": {"horizontalPodAutoscalerConfig": {"behavior": {"scaleUp": {"selectPolicy": "Disabled"}}}}},
            4,
        ),
        (4, {"annotations": {"paused-scale-out": "true"}}, 4),
        (4, {"annotations": {"paused-replicas": "2"}}, 2),
        (4, {"annotations": {"paused": "true"}}, 1),
        (4, {"annotations": {"paused": "false"}}, 8),
    ],
)
def test_cpu_trigger_scales_within_the_bounds(cores, changes, pods):
    assert final_pods(simulation_of(WEB, scaler(**changes), loads={"default/web": Load(cores)})) == pods


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("workload", "made", "pods"),
    [
        ([WEB], scaler(CRON), 4),
        ([WEB], scaled_object(), 2),
        ([manifest("Deployment", "web", replicas=20)], scaler(), 12),
        ([manifest("Deployment", "web", replicas=0)], scaler(CRON), 4),
        ([manifest("Deployment", "web", replicas=0)], scaler(CRON, minReplicaCount=0), 0),
        ([manifest("StatefulSet", "web")], scaler(scaleTargetRef={"kind": "StatefulSet", "name": "web"}), 4),
        (running("Deployment", "web", "a" * 6), stored(scaler(CRON)), 6),
        ([WEB], scaler(scaleTargetRef={"name": "other"}), 1),
    ],
)
def test_workload_without_a_load_keeps_its_replicas_within_the_bounds(workload, made, pods):
    assert final_pods(simulation_of(*workload, made)) == pods


@pytest.mark.parametrize("order", [1, -1])
def test_autoscaler_of_the_input_prevails(order):
    (found,) = simulation_of(WEB, *[scaler(), autoscaler(minimum=4, maximum=12)][::order]).autoscalers
    assert (found.name, found.metrics[0].utilization) == ("default/web", 80)


@pytest.mark.parametrize(
    ("objects", "parts"),
    [
        ([scaler()], None),
        ([scaler(minReplicaCount=0)], None),  # A resource trigger is always active.
        ([scaler(CRON), autoscaler(minimum=4, maximum=12)], None),
        ([scaler(CPU, CRON)], "the trigger cron"),
        ([scaler(CRON, idleReplicaCount=0)], "the trigger cron and scaling to zero and back"),
        ([scaler(CRON, minReplicaCount=0), autoscaler(minimum=1, maximum=12)], "scaling to zero and back"),
        ([scaler(), autoscaler()], "bounds other than those of HorizontalPodAutoscaler default/web"),
        ([scaler(annotations={"paused-replicas": "0"})], "its pause"),
        ([scaler(maxReplicaCount=3)], "invalid, because its maximum is below its minimum"),
        ([scaler({"type": "cpu"})], "invalid, because a cpu or memory trigger lacks a valid metricType or value"),
    ],
)
def test_notice_names_the_workload_and_what_is_not_modeled(objects, parts):
    notice = keda_notice(WEB, *objects)
    assert notice is None if parts is None else notice.endswith(f": default/web (ScaledObject default/web: {parts}).")


def test_misspelled_field_is_reported_and_an_invalid_value_is_refused():
    with collected_warnings() as messages:
        simulation_of(WEB, scaler(minReplicas=3))
    assert any(
        "spec.minReplicas in ScaledObject default/web (did you mean minReplicaCount?)" in text for text in messages
    )
    with pytest.raises(InputError, match=r"ScaledObject default/web.*minReplicaCount"):
        simulation_of(WEB, scaler(minReplicaCount="many"))


def test_placement_has_the_minimum():
    assert len(k8slab.Workload.from_kubernetes([WEB, scaler()])) == 4


@pytest.mark.long
def test_manifest_is_accepted_among_the_autoscalers():
    cluster = k8slab.Cluster.from_kubernetes([node("a", cpu="64")])
    web = Deployment("web", {"cpu": 1}, load=Load(4))
    assert final_pods(k8slab.Simulation(cluster, web, autoscalers=[scaler()])) == 8


@pytest.mark.long
@pytest.mark.parametrize(
    ("existing", "applied", "cpu", "verdict"),
    [
        ([], [WEB, scaler()], "4", "safe"),
        ([], [WEB, scaler()], "3", "unsafe"),
        ([], [WEB, scaler(CRON)], "4", "not evaluated"),
        ([], [WEB, scaler(CRON)], "3", "unsafe"),
        ([], [scaler()], "4", "not evaluated"),
        (running("Deployment", "web", "a"), [scaler()], "3", "unsafe"),
        ([*running("Deployment", "web", "aaaa"), stored(scaler())], [scaler(minReplicaCount=3)], "4", "not evaluated"),
    ],
)
def test_what_if_applies_the_bounds_of_a_scaled_object(existing, applied, cpu, verdict):
    assert cluster_of(*existing, cpu=cpu).apply(applied).verdict == verdict
