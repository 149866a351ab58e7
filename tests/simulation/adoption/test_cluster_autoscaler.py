"""A dump that contains cluster-autoscaler configures it."""

import json
import warnings
from dataclasses import replace

import pytest

import k8slab
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.simulation import ClusterAutoscaler, InstanceCatalogue, InstanceType
from tests.support.kubernetes.autoscaled import IMAGE, autoscaler, config_map, deployment, node, replicas, status
from tests.support.simulation.scenarios import load_scenario

EKS = "eks.amazonaws.com/nodegroup"
UUID = "2c1f9d3b-a8e2-4f11-9c3e-8b7a6d5e4f30"
WEB, BATCH = f"eks-web-{UUID}", f"eks-web-batch-{UUID}"
NODES = [node("ip-1", {EKS: "web"}), node("ip-2", {EKS: "web"}), node("ip-3", {EKS: "web-batch"}, cpu=8)]
STATUS = status({WEB: (1, 2, 5), BATCH: (0, 1, 3)})
MIG = "https://www.googleapis.com/compute/v1/projects/p/zones/{}/instanceGroups/gke-prod-default-p-{}-grp"
GKE = {"cloud.google.com/gke-nodepool": "default-pool"}
VMSS = (
    "azure:///subscriptions/s/resourceGroups/g/providers/Microsoft.Compute/virtualMachineScaleSets/{}/virtualMachines/0"
)


def adopted(objects, **settings):
    """Return the simulation, its autoscaler or None, and its notices by code."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        simulation = k8slab.Simulation.from_kubernetes(objects, **settings)
    found = [item for item in simulation.autoscalers if isinstance(item, ClusterAutoscaler)]
    notices = [*simulation.cluster.notices, *(notice for item in found for notice in item.notices)]
    return simulation, next(iter(found), None), {notice.code: notice.message for notice in notices}


def sizes(scaler):
    return {group.name: (group.min_size, group.initial, group.max_size) for group in scaler.groups}


def final_sizes(simulation):
    remaining = simulation.run("5m").frames.node_intervals.query("end == 'still there'")
    return remaining["group"].astype(str).value_counts().to_dict()


@pytest.mark.long
@pytest.mark.parametrize("as_text", [False, True])
def test_flags_sizes_and_priorities_decide_the_scale_up(as_text):
    objects = [
        *NODES,
        status({WEB: (1, 2, 5), BATCH: (0, 1, 3)}, as_text=as_text),
        autoscaler("--cloud-provider=aws", "--expander=priority,least-waste", "--scale-down-enabled=false"),
        config_map("cluster-autoscaler-priority-expander", {"priorities": "10: ['.*']\n50: ['.*-batch-.*']"}),
        *replicas("web", [None] * 9, {"cpu": "3"}),
    ]
    simulation, scaler, notices = adopted(objects)
    assert sizes(scaler) == {WEB: (1, 2, 5), BATCH: (0, 1, 3)}
    assert final_sizes(simulation) == {WEB: 3, BATCH: 3}
    assert {"autoscaler-group", "group-price"} <= notices.keys()


@pytest.mark.parametrize(
    "members",
    [
        {
            f"eksctl-ng-nodegroup-{pool}-NodeGroup-1AB": node(pool, {"alpha.eksctl.io/nodegroup-name": pool})
            for pool in ("ng", "gpu")
        },
        {MIG.format(zone, key): node(f"gke-prod-default-p-{key}-x1y2", GKE, zone=zone) for zone, key in ("a1", "b2")},
        {f"aks-{pool}-123-vmss": node(pool, providerID=VMSS.format(f"aks-{pool}-123-vmss")) for pool in ("a", "b")},
        {f"aks-{pool}-123-vmss": node(f"aks-{pool}-123-vmss00000a", {"agentpool": pool}) for pool in ("a", "b")},
        {f"{pool}.prod.example.com": node(f"i-{pool}", {"kops.k8s.io/instancegroup": pool}) for pool in ("prod", "db")},
        {
            f"MachineDeployment/ns/md-{n}": node(f"m{n}", annotations={"cluster.x-k8s.io/owner-name": f"md-{n}-7f9c"})
            for n in "01"
        },
        {
            f"MachineSet/api/worker-{n}": node(
                f"m{n}", annotations={"machine.openshift.io/machine": f"api/worker-{n}-x7"}
            )
            for n in "ab"
        },
        {f"shoot--c-gpu-z{n}": node(f"shoot--c-gpu-z{n}-5d8-x", {"worker.gardener.cloud/pool": "gpu"}) for n in "12"},
    ],
    ids=["eksctl", "gke", "aks-provider-id", "aks-name", "kops", "cluster-api", "openshift", "gardener"],
)
@pytest.mark.parametrize("prepare", [dict, redact])
def test_nodes_join_the_groups_of_their_provider(members, prepare):
    objects = [*map(prepare, members.values()), status(dict.fromkeys(members, (0, 1, 3)))]
    simulation, _, notices = adopted(objects)
    column = simulation.cluster.labels["node-group"]
    assert [column[row] for row in range(len(members))] == [*members]
    assert "guessed-group" not in notices
    assert "default-flags" in notices


def test_group_of_another_name_is_matched_by_its_size_with_a_notice():
    _, scaler, notices = adopted([*NODES, status({"terraform-01": (1, 2, 5), "empty": (0, 0, 5)})])
    assert sizes(scaler) == {"terraform-01": (1, 2, 5)}
    assert "terraform-01" in notices["guessed-group"]
    assert "empty" in notices["group-without-nodes"]
    assert "web-batch" in notices["static-node"]


def test_sizes_come_from_the_flags_or_are_assumed():
    _, scaler, notices = adopted([*NODES, autoscaler("--nodes=3:4:web")])
    assert sizes(scaler) == {"web": (2, 2, 4)}
    assert "web (2, not 3 to 4)" in notices["group-size"]
    _, scaler, notices = adopted([*NODES, autoscaler()])
    assert sizes(scaler) == {"web": (1, 2, 1000), "web-batch": (1, 1, 1000)}
    assert "assumed-sizes" in notices


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    "container",
    [
        {"image": IMAGE, "args": ["--scan-interval", "$(SCAN)"], "env": [{"name": "SCAN", "value": "7s"}]},
        {"image": IMAGE, "command": ["sh", "-c", "export KEY=hunter2; ./cluster-autoscaler \\\n --scan-interval=7s"]},
        {"image": "mirror/ca:1", "command": ["/cluster-autoscaler", "--scan-interval=7s", "--kubernetes=hunter2"]},
        {"image": IMAGE, "command": ["./cluster-autoscaler", "--scan-interval=7s", "--token=hunter2"]},
    ],
)
def test_flags_survive_a_snapshot_without_other_values(container):
    workload = deployment("scaler", container)
    assert "hunter2" not in json.dumps(redact(workload))
    for form in (workload, redact(workload), redact(redact(workload))):
        assert adopted([*NODES, STATUS, form])[1].scan_interval == "7s"


def test_unusable_flags_and_config_maps_are_reported_and_the_rest_applies():
    flags = "--vendor-flag=1", "--scan-interval=$(SCAN)", "--scale-down-utilization-threshold=7", "--expander=priority"
    broken = config_map("cluster-autoscaler-status", {"status": "nodeGroups: [{name: web}]"})
    _, scaler, notices = adopted([*NODES, broken, autoscaler(*flags, "--max-nodes-total=9")])
    assert (scaler.max_nodes_total, scaler.expander) == (9, ("random",))
    assert "--vendor-flag" in notices["autoscaler-flag"]
    assert all(text in notices["autoscaler-input"] for text in ("maxSize", "--scan-interval", "utilization_threshold"))
    assert "no-priorities" in notices


def test_old_version_has_its_own_defaults():
    _, scaler, notices = adopted([*NODES, STATUS, autoscaler(image=IMAGE.replace("1.36", "1.30"))])
    assert scaler.expander == ("random",)
    assert "1.30" in notices["autoscaler-version"]


@pytest.mark.parametrize(("version", "is_reported"), [("1.36", False), ("1.37", True)])
def test_version_after_the_modeled_one_is_reported(version, is_reported):
    _, _, notices = adopted([*NODES, STATUS, autoscaler(image=IMAGE.replace("1.36", version))])
    assert ("newer-autoscaler" in notices) == is_reported


@pytest.mark.parametrize(
    "image", ["cpa/cluster-proportional-autoscaler:1.8", "openshift/cluster-autoscaler-operator:4"]
)
def test_other_programs_are_no_autoscaler(image):
    assert adopted([*NODES, deployment("other", {"image": image})])[1] is None


def test_autoscaler_without_replicas_is_off():
    _, scaler, notices = adopted([*NODES, STATUS, autoscaler(count=0)])
    assert scaler is None
    assert "no replicas" in notices["autoscaler-off"]


def test_new_nodes_have_the_lasting_properties_of_the_typical_node():
    keys = ("team", "ToBeDeletedByClusterAutoscaler", "NodeWithImpairedVolumes")
    taints = [{"key": key, "effect": "NoSchedule"} for key in keys]
    nodes = [node(f"n{k}", {EKS: "web", "id": str(k)}, zone=zone, taints=taints) for k, zone in enumerate("abb")]
    _, proxy = replicas("proxy", ["n1"], {"cpu": "100m"})
    proxy["metadata"]["ownerReferences"] = [{"apiVersion": "v1", "kind": "Node", "name": "n1", "controller": True}]
    priced = InstanceType(name="m4", resources={"cpu": 1, "memory": "1Gi"}, price_per_hour=7, boot="5s")
    _, scaler, notices = adopted([*nodes, proxy, status({WEB: (0, 3, 5)})], catalogue=InstanceCatalogue([priced]))
    (group,) = scaler.groups
    assert (group.zone, group.taints, group.labels[EKS]) == ("b", ["team:NoSchedule"], "web")
    assert not {"id", "kubernetes.io/hostname"} & group.labels.keys()
    assert (group.instance_type.amounts()["cpu"], group.instance_type.price_per_hour) == (3900, 7)
    assert "m4 in b" in notices["mixed-group"]


@pytest.mark.parametrize(("spot_price", "expected"), [(2, 2), (None, 7)])
def test_spot_group_has_the_spot_price_or_a_notice(spot_price, expected):
    labels = {EKS: "web", "eks.amazonaws.com/capacityType": "SPOT", "node.kubernetes.io/instance-type": "m4"}
    size = {"cpu": 1, "memory": "1Gi"}
    types = InstanceCatalogue(
        [InstanceType(name="m4", resources=size, price_per_hour=7, spot_price_per_hour=spot_price)]
    )
    _, scaler, notices = adopted([node("n0", labels), status({WEB: (0, 1, 5)})], catalogue=types)
    assert scaler.groups[0].instance_type.price_per_hour == expected
    assert ("group-spot-price" in notices) == (spot_price is None)


@pytest.mark.long
def test_own_node_group_label_keeps_its_values():
    nodes = [node("n0", {EKS: "web", "node-group": "front"})]
    pending = replicas("web", [None] * 2, {"cpu": "3"}, nodeSelector={"node-group": "front"})
    simulation, _, _ = adopted([*nodes, *pending, status({WEB: (1, 1, 5)})])
    assert final_sizes(simulation) == {WEB: 2}


@pytest.mark.long
def test_zonal_groups_are_balanced():
    nodes = [node(zone, {EKS: zone, "beta.kubernetes.io/os": "linux"}, zone=zone) for zone in "ab"]
    groups = {f"eks-{zone}-{UUID}": (1, 1, 9) for zone in "ab"}
    flags = autoscaler("--cloud-provider=aws", "--balance-similar-node-groups")
    simulation, _, _ = adopted([*nodes, status(groups), flags, *replicas("web", [None] * 6, {"cpu": "3"})])
    assert final_sizes(simulation) == dict.fromkeys(groups, 3)


def test_given_autoscaler_replaces_that_of_the_dump_and_keeps_its_nodes():
    objects = [*NODES, STATUS]
    changed = replace(adopted(objects)[1], unneeded_time="1m")
    simulation, scaler, notices = adopted(objects, autoscalers=[changed])
    assert scaler is changed
    assert final_sizes(simulation) == {WEB: 1}
    assert "autoscaler-group" not in notices


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(
    ("table", "interval"),
    [
        ("", "7s"),
        (
            f'[[autoscaler]]\nkind = "cluster"\nflags = ["--scan-interval=9s"]\n'
            f'groups = [{{name = "{WEB}", instance_type = "general-4", min_size = 2}}]',
            "9s",
        ),
    ],
)
def test_scenario_adopts_the_autoscaler_or_gives_its_flags(table, interval, tmp_path):
    (tmp_path / "dump.json").write_text(json.dumps([*NODES, STATUS, autoscaler("--scan-interval=7s")]))
    (tmp_path / "run.toml").write_text(f'until = "1m"\n[cluster]\nfile = "dump.json"\nadopt = true\n{table}')
    (scaler,) = load_scenario(tmp_path / "run.toml").simulation.autoscalers
    assert scaler.scan_interval == interval
