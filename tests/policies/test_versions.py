"""The Kubernetes version of a policy."""

import gzip
import json
import pickle

import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.experiments import manifest
from k8slab.policies import as_policy
from tests.support.paths import ROOT

BALANCE = "NodeResourcesBalancedAllocation"


def node(name, **spec):
    allocatable = {"cpu": "100", "memory": "100Gi", "pods": "110"}
    metadata = {"name": name}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": metadata,
        "spec": spec,
        "status": {"allocatable": allocatable},
    }


def pod(name, cpu, memory, **spec):
    containers = [{"name": "main", "resources": {"requests": {"cpu": str(cpu), "memory": f"{memory}Gi"}}}]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"containers": containers, **spec}}


def explain(policy, *objects):
    dump = {"apiVersion": "v1", "kind": "List", "items": list(objects)}
    cluster, workload = k8slab.Cluster.from_kubernetes(dump), k8slab.Workload.from_kubernetes(dump)
    return k8slab.schedule(cluster, workload, policy, progress=False).explain(workload.names[0])


@pytest.mark.parametrize(
    ("running", "incoming", "before_1_36", "since_1_36"),
    [
        ((0, 0), (25, 25), 100, 75),
        ((50, 0), (25, 25), 75, 75),
        ((0, 0), (1, 0), 99, 74),
        ((50, 0), (0, 50), 100, 87),
        ((0, 0), (100, 0), 50, 50),
        ((100, 0), (0, 100), 100, 100),
    ],
)
def test_balanced_allocation_scores_the_change_of_balance_since_1_36(running, incoming, before_1_36, since_1_36):
    objects = node("a"), pod("old", *running, nodeName="a"), pod("new", *incoming)
    policies = "kube-default", "kube-default@1.35", "kube-default@1.36", "kube-default@1.37"
    scores = [explain(policy, *objects).frame[f"{BALANCE}:raw"].item() for policy in policies]
    assert scores == [before_1_36, before_1_36, since_1_36, since_1_36]


@pytest.mark.parametrize(
    ("policy", "reasons"),
    [
        ("kube-default", "1 node(s) had untolerated taint {a: 1}, 1 node(s) had untolerated taint {b: 2}"),
        ("kube-default@1.34.1", "1 node(s) had untolerated taint {a: 1}, 1 node(s) had untolerated taint {b: 2}"),
        ("kube-default@v1.34.3-gke.100", "2 node(s) had untolerated taint(s)"),
        ("best-fit@1.36", "2 node(s) had untolerated taint(s)"),
    ],
)
def test_newer_releases_do_not_name_taints(policy, reasons):
    nodes = [node(key, taints=[{"key": key, "value": value, "effect": "NoSchedule"}]) for key, value in ("a1", "b2")]
    assert explain(policy, *nodes, pod("new", 1, 1)).message == f"0/2 nodes are available: {reasons}."


def test_newer_releases_report_the_claims_plugin_before_preemption():
    objects = node("a"), pod("new", 200, 1)
    assert explain("kube-default", *objects).preemption.startswith("preemption: 0/1 nodes")
    assert explain("kube-default@1.34.3", *objects).preemption.startswith("no new claims to deallocate, preemption: ")


def test_all_ways_to_give_a_version_agree():
    expected = k8slab.policy("kube-default@1.36").arguments()
    assert expected["name"] == "kube-default@1.36"
    assert k8slab.policy("kube-default", kubernetes_version="1.36").arguments() == expected
    assert k8slab.policy("kube-default@1.35").for_kubernetes("v1.36").arguments() == expected
    assert pickle.loads(pickle.dumps(as_policy("kube-default@1.36"))).arguments() == expected
    assert "kubernetes_version" not in k8slab.policy("kube-default").arguments()


def test_score_added_later_follows_the_version():
    policy = k8slab.policy("first-fit@1.36").with_score(BALANCE)
    assert explain(policy, node("a"), pod("new", 25, 25)).frame[f"{BALANCE}:raw"].item() == 75


def test_version_applies_to_every_profile_of_a_configuration_file(tmp_path):
    path = tmp_path / "config.yaml"
    path.write_text(
        "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n"
        "profiles: [{schedulerName: default-scheduler}, {schedulerName: other}]\n"
    )
    policy = as_policy(f"{path}@1.36")
    assert [str(profile.kubernetes_version) for profile in policy.profiles] == ["1.36", "1.36"]
    assert explain(policy, node("a"), pod("new", 25, 25)).frame[f"{BALANCE}:raw"].item() == 75


@pytest.mark.long
def test_rerun_keeps_the_version():
    cluster, workload = k8slab.Cluster.synthetic(8), k8slab.Workload.synthetic(60)
    first = k8slab.compare(cluster, workload, ["kube-default", "kube-default@1.36"], seeds=[0], progress=False)
    again = k8slab.rerun(first.manifest(), cluster=cluster, workload=workload, progress=False)
    assert [type(score).__name__ for score, _ in again.policies[1].scores if score.name == BALANCE] == [
        "BalanceImprovement"
    ]


@pytest.mark.parametrize(
    ("name", "version", "message"),
    [
        ("kube-default@1.30", None, "Kubernetes 1.30 is not supported; expected 1.34 to 1.37"),
        ("kube-default", 1.36, 'expected text such as "1.34.3"'),
        ("kube-default", "latest", "'latest' is invalid"),
        ("kube-default@1.35", "1.36", "Give only one version"),
    ],
)
def test_invalid_version_is_rejected(name, version, message):
    with pytest.raises(InputError, match=message):
        k8slab.policy(name, kubernetes_version=version)


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.compiled
@pytest.mark.parametrize("path", ["tree", "groups", "scan"])
def test_compiled_paths_use_the_formula_of_the_version(path):
    cluster, workload = k8slab.Cluster.synthetic(30), k8slab.Workload.synthetic(300)
    compiled = k8slab.schedule(cluster, workload, "kube-default@1.36", path=path).node_rows.tolist()
    assert compiled == k8slab.schedule(cluster, workload, "kube-default@1.36", path="stepwise").node_rows.tolist()
    assert compiled != k8slab.schedule(cluster, workload, "kube-default", path=path).node_rows.tolist()


# -- Decisions recorded from kube-scheduler 1.36.3 -------------------------------

RECORDED = ROOT / "tests" / "recorded" / "kube-scheduler-1.36" / "cases.jsonl.gz"
CASES = [json.loads(line) for line in gzip.decompress(RECORDED.read_bytes()).splitlines()]
NEW_FAMILIES = ("image-volume", "declared-features", "prioritized")


def cases_of(family):
    return [case for case in CASES if case["family"] == family]


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("family", sorted({case["family"] for case in CASES}))
def test_bare_default_policy_decides_as_the_recorded_scheduler_1_36(family):
    for case in cases_of(family):
        why, expected = explain("kube-default", *case["objects"]), case["expected"]
        feasible = why.frame[why.frame["feasible"]]
        totals = dict(zip(feasible["node"], feasible["total"], strict=True))
        assert totals == {name: scores["total"] for name, scores in expected["scores"].items()}, case["name"]
        # Devices that back an extended resource count as allocatable, so their shortage has another wording.
        if expected.get("message") and family != "extended":
            assert why.message == expected["message"]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("family", NEW_FAMILIES)
def test_simulations_and_compiled_paths_choose_a_recorded_best_node(family):
    for case in cases_of(family):
        best = case["expected"]["best"] or [""]
        cluster, workload = k8slab.read_inputs(case["objects"])
        path = "stepwise" if family == "prioritized" else "scan"
        (row,) = k8slab.schedule(cluster, workload, path=path, progress=False).node_rows
        assert (cluster.names[row] if row >= 0 else "") in best, case["name"]
        run = k8slab.Simulation(cluster, workload).start("1m", progress=False)
        run.advance("1s")
        state = run._world.state
        (row,) = [row for row in range(state.pod_count) if state.pod_name(row) == "default/new"]
        assert (state.node_name(state.pod_node[row]) if state.pod_node[row] >= 0 else "") in best, case["name"]


def test_image_volumes_raise_the_upper_bound_from_1_37():
    holder = node("a")
    holder["status"]["images"] = [{"names": ["model:1"], "sizeBytes": 1000 * 2**20}]
    new = pod("new", 1, 1, volumes=[{"name": "model", "image": {"reference": "model:1"}}])
    policies = [f"kube-default@1.{minor}" for minor in (35, 36, 37)]
    assert [explain(policy, holder, new).frame["ImageLocality:raw"].item() for policy in policies] == [0, 100, 49]


@pytest.mark.parametrize(
    ("plugins", "filters", "weights"),
    [
        ({}, 1, [2]),
        (
            {"multiPoint": {"disabled": [{"name": "NodeDeclaredFeatures"}]}, "score": {"disabled": [{"name": "*"}]}},
            0,
            [],
        ),
        ({"score": {"enabled": [{"name": "DynamicResources", "weight": 5}]}}, 1, [5]),
    ],
)
def test_configuration_controls_the_plugins_of_later_releases(plugins, filters, weights):
    policy = k8slab.policy_from_configuration({"profiles": [{"plugins": plugins}]}).for_kubernetes("1.36")
    assert policy.plugin_names.count("NodeDeclaredFeatures") == filters
    assert [weight for score, weight in policy.scores if score.name == "DynamicResources"] == weights


# -- The version of the cluster --------------------------------------------------


def kubelet(name, version, **status):
    item = node(name)
    item["status"] |= {"nodeInfo": {"kubeletVersion": version}, **status}
    return item


def system_pod(name, image, owner="Node"):
    owners = [{"apiVersion": "v1", "kind": owner, "name": "a", "controller": True}]
    item = pod(name, 1, 1, nodeName="a")
    item["metadata"] |= {"namespace": "kube-system", "ownerReferences": owners}
    item["spec"]["containers"][0]["image"] = image
    return item


def snapshot(version, *objects):
    annotations = {"k8slab.io/snapshot-format": "1", "k8slab.io/server-version": version}
    return {"apiVersion": "v1", "kind": "List", "metadata": {"annotations": annotations}, "items": list(objects)}


def placed(dump, policy="kube-default"):
    cluster = k8slab.Cluster.from_kubernetes(dump)
    return k8slab.schedule(cluster, k8slab.Workload.synthetic(2, seed=1), policy, progress=False)


SCHEDULER = system_pod("kube-scheduler-a", "registry.k8s.io/kube-scheduler:v1.36.1")
API_SERVER = system_pod("kube-apiserver-a", "reg:5000/rancher/hardened-kubernetes:v1.36.2-rke2r1@sha256:00")
SECOND_SCHEDULER = system_pod("kube-scheduler-batch", "registry.k8s.io/kube-scheduler:v1.30.0", "ReplicaSet")


@pytest.mark.parametrize(
    ("dump", "version", "reason"),
    [
        (snapshot("v1.37.0-gke.1", kubelet("a", "v1.35.0"), SCHEDULER), "1.37.0", "server version in the snapshot"),
        ([kubelet("a", "v1.35.0"), API_SERVER, SCHEDULER], "1.36.1", "kube-scheduler image"),
        ([kubelet("a", "v1.35.0"), API_SERVER, SECOND_SCHEDULER], "1.36.2", "kube-apiserver image"),
        ([kubelet("a", "v1.35.10+k3s1"), kubelet("b", "v1.35.9"), kubelet("c", "fake")], "1.35.10", "newest kubelet"),
        ([kubelet("a", "v1.29.4-eks-1")], "None", "1.34.1, the oldest profile, for 1.29.4"),
        ([node("a")], "None", "kube-scheduler 1.34, which spreads pods."),
    ],
)
def test_bare_default_policy_follows_the_dump_and_says_why(dump, version, reason):
    policy = placed(dump).policy
    assert (policy.name, str(policy.kubernetes_version)) == ("kube-default", version)
    assert reason in policy.summary


@pytest.mark.parametrize("policy", ["kube-default@1.34", "best-fit"])
def test_pinned_or_other_policy_ignores_the_version_of_the_dump(policy):
    assert placed(snapshot("v1.99.0", node("a")), policy).policy.arguments() == k8slab.policy(policy).arguments()


@pytest.mark.long
def test_version_beyond_the_newest_profile_is_a_warning_and_a_notice_of_what_if():
    dump = snapshot("v1.40.2", node("a"), node("b"))
    with pytest.warns(InputWarning, match="1.40.2, which is newer than the newest scheduler profile") as caught:
        answer = k8slab.ClusterWhatIf(dump, progress=False).cordon("a")
    assert len(caught) == 1
    assert "newer-kubernetes" in [notice.code for notice in answer.notices]
    assert answer.inputs["policy_follows"].startswith("Kubernetes 1.37, the newest profile")


def test_version_survives_saving_and_does_not_change_the_hash(tmp_path):
    declaring = kubelet("a", "v1.36.3", declaredFeatures=["RestartAllContainersOnContainerExits"])
    cluster = k8slab.Cluster.from_kubernetes([declaring])
    assert cluster.content_hash() == k8slab.Cluster.from_kubernetes([node("a")]).content_hash()
    cluster.save(tmp_path / "nodes.csv")
    loaded = k8slab.Cluster.load(tmp_path / "nodes.csv")
    assert loaded.labels["features.k8slab.io/RestartAllContainersOnContainerExits"][0] == "true"
    assert k8slab.Simulation(loaded, k8slab.Workload.synthetic(2)).policy.kubernetes_version == (36, 3)


@pytest.mark.long
@pytest.mark.parametrize("needs_feature", [False, True])
def test_what_if_places_a_new_workload_only_on_nodes_that_declare_its_features(needs_feature):
    dump = snapshot("v1.36.3", kubelet("a", "v1.34.3"))
    template = pod("web", 1, 1, hostNetwork=True, hostUsers=not needs_feature)
    template = {"metadata": {"labels": {"app": "web"}}, "spec": template["spec"]}
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    outcomes = k8slab.ClusterWhatIf(dump, progress=False).apply([web]).pods["outcome"].tolist()
    assert outcomes == ["pending" if needs_feature else "scheduled"]


@pytest.mark.long
@pytest.mark.parametrize("passes_policy", [False, True])
@pytest.mark.parametrize("recorded_on", ["", "v1.36.3"])
def test_rerun_uses_the_recorded_version_whatever_the_cluster_says(recorded_on, passes_policy):
    def cluster(version):
        return k8slab.Cluster.from_kubernetes([kubelet(name, version) for name in "abcd"])

    workload = k8slab.Workload.synthetic(60, seed=1)
    first = k8slab.compare(cluster(recorded_on), workload, ["kube-default"], seeds=[0], progress=False)
    policies = [k8slab.policy("kube-default")] if passes_policy else []
    again = k8slab.rerun(first.manifest(), cluster("v1.35.0"), workload, policies=policies, progress=False)
    assert again.policies[0].arguments() == first.policies[0].arguments()


@pytest.mark.parametrize("passes_policy", [False, True])
def test_manifest_of_0_2_0_keeps_the_plugins_that_1_36_had_then(passes_policy):
    entry = manifest.describe_policy(k8slab.policy("kube-default"))
    entry |= {"name": "kube-default@1.36", "kubernetes_version": "1.36"}
    custom = [k8slab.policy("kube-default@1.36")] if passes_policy else []
    (policy,) = manifest.policies({"policies": [entry]}, custom)
    assert manifest.describe_policy(policy) | {"summary": ""} == entry | {"summary": ""}
    assert "BalanceImprovement" in [type(score).__name__ for score, _ in policy.scores]
