"""Policies from a KubeSchedulerConfiguration: enabled plugins, weights, arguments and validation."""

import json
from pathlib import Path
from typing import Any

import pytest

from k8slab import Cluster, Workload, compare
from k8slab.domain.cluster.api_parsing import (
    parse_match_labels,
    parse_node_term,
    parse_node_terms,
    parse_preferred_node_terms,
    parse_selector,
    parse_spread_constraint,
)
from k8slab.domain.cluster.pod_spec import NodeTerm, Requirement, SpreadConstraint
from k8slab.errors import InputError, UnknownName
from k8slab.policies import Policy, plugins, policy
from k8slab.policies.preemption import DefaultPreemption
from k8slab.policies.profile import DEFAULT_WEIGHTS, EXTENSION_POINTS, IGNORED_PLUGINS, policy_from_configuration
from k8slab.policies.sampling import Sampling
from k8slab.policies.versions import DEFAULT_LATER_PLUGINS

HEADER = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
Json = dict[str, Any]


def configured(points: Json | None = None, **args: Json) -> Policy:
    """Build the policy of one profile from plugins by extension point and arguments by plugin."""
    config = [{"name": name, "args": given} for name, given in args.items()]
    return policy_from_configuration({**HEADER, "profiles": [{"plugins": points or {}, "pluginConfig": config}]})


def enabled(*names: str, **weights: int) -> Json:
    return {"enabled": [*({"name": name} for name in names), *({"name": n, "weight": w} for n, w in weights.items())]}


def disabled(*names: str) -> Json:
    return {"disabled": [{"name": name} for name in names]}


def filters(found: Policy) -> list[str]:
    return [plugin.name for plugin in found.filters]


def weights(found: Policy) -> dict[str, float]:
    return {plugin.name: weight for plugin, weight in found.scores}


def plugin(found: Policy, name: str) -> Any:
    return next(item for item in (*found.filters, *(score for score, _ in found.scores)) if item.name == name)


FILTERS = filters(policy("kube-default"))
WEIGHTS = weights(policy("kube-default"))


# -- enabled plugins ---------------------------------------------------------------


@pytest.mark.parametrize("source", [{}, HEADER, {"profiles": []}, {"profiles": None}, {"profiles": [{}]}])
def test_empty_configuration_gives_default_profile(source: Json) -> None:
    found, shipped = policy_from_configuration(source), policy("kube-default")
    assert found.filters == shipped.filters
    assert sorted(weights(found).items()) == sorted(weights(shipped).items())
    assert {plugin.name: plugin for plugin, _ in found.scores} == {plugin.name: plugin for plugin, _ in shipped.scores}
    assert found.post_filter == shipped.post_filter == DefaultPreemption()
    assert (found.ties, found.name) == ("random", "default-scheduler")


def test_every_default_plugin_is_implemented_or_ignored() -> None:
    ours = {*FILTERS, *WEIGHTS, "SchedulingGates", "DefaultPreemption", "NodeDeclaredFeatures"}
    assert ours | set(IGNORED_PLUGINS) == set(EXTENSION_POINTS)
    assert not ours & set(IGNORED_PLUGINS)
    weights = {**WEIGHTS, "DynamicResources": DEFAULT_LATER_PLUGINS.device_weight}
    assert {name: weight for name, weight in weights.items() if weight != 1} == DEFAULT_WEIGHTS


def test_plugins_are_disabled_by_name_or_wildcard() -> None:
    assert filters(configured({"filter": disabled("NodePorts", "NodeName")})) == [
        name for name in FILTERS if name not in ("NodePorts", "NodeName")
    ]
    found = configured({"score": disabled("*")})
    assert (weights(found), filters(found)) == ({}, FILTERS)
    assert configured({"postFilter": disabled("DefaultPreemption")}).post_filter is None
    assert configured({"postFilter": disabled("*")}).post_filter is None


def test_some_plugins_run_without_prefilter_or_prescore() -> None:
    found = configured({"preFilter": disabled("NodeAffinity", "VolumeZone")})
    assert filters(found) == FILTERS
    scores = ("NodeResourcesFit", "NodeAffinity", "NodeResourcesBalancedAllocation")
    found = configured({"preScore": disabled("*"), "score": {**disabled("*"), **enabled(*scores)}})
    assert list(weights(found)) == list(scores)


def test_multi_point_disables_every_extension_point() -> None:
    found = configured({"multiPoint": disabled("InterPodAffinity", "DefaultPreemption")})
    assert "InterPodAffinity" not in [*filters(found), *weights(found)]
    assert found.post_filter is None
    with pytest.warns(UserWarning, match="disabling SchedulingGates has no effect"):
        found = configured({"multiPoint": {**disabled("*"), **enabled("NodeResourcesFit", "NodeName")}})
    assert (filters(found), weights(found)) == (["NodeResourcesFit", "NodeName"], {"NodeResourcesFit": 1})
    assert found.post_filter is None


def test_missing_or_zero_weight_defaults_to_one() -> None:
    found = configured({"score": enabled("NodeAffinity", TaintToleration=0, ImageLocality=7)})
    assert weights(found) == {**WEIGHTS, "NodeAffinity": 1, "TaintToleration": 1, "ImageLocality": 7}
    found = configured({"multiPoint": enabled("NodeAffinity", ImageLocality=7)})
    assert weights(found) == {**WEIGHTS, "NodeAffinity": 1, "ImageLocality": 7}


def test_score_weight_overrides_multi_point_weight() -> None:
    both = {"multiPoint": enabled(TaintToleration=5), "score": enabled(TaintToleration=9)}
    assert weights(configured(both))["TaintToleration"] == 9


def test_disabled_plugin_can_be_reenabled() -> None:
    both = {**disabled("*"), **enabled(NodeResourcesFit=3)}
    assert weights(configured({"score": both})) == {"NodeResourcesFit": 3}
    off = {**disabled("TaintToleration"), **enabled(TaintToleration=4)}
    assert weights(configured({"score": off}))["TaintToleration"] == 4


def test_filter_order_matches_kube_scheduler() -> None:
    """The order is: listed under both filter and multiPoint, under multiPoint only, then under filter only."""
    found = configured({"filter": enabled("NodePorts", "NodeName")})
    assert filters(found) == ["NodePorts", "NodeName", *(n for n in FILTERS if n not in ("NodePorts", "NodeName"))]
    alone = {"multiPoint": disabled("NodeName"), "filter": enabled("NodeName")}
    assert filters(configured(alone)) == [*(n for n in FILTERS if n != "NodeName"), "NodeName"]
    anew = configured({"multiPoint": enabled("NodePorts")})
    assert filters(anew) == FILTERS


def test_plugins_without_effect_on_placement_are_ignored() -> None:
    points = {
        "queueSort": enabled("PrioritySort"),
        "bind": {**disabled("*"), **enabled("DefaultBinder")},
        "filter": disabled("VolumeZone"),
        "reserve": disabled("VolumeBinding"),
        "multiPoint": disabled("DynamicResources"),
    }
    found = configured(points, VolumeBinding={"bindTimeoutSeconds": 5}, DynamicResources={"filterTimeout": "5s"})
    assert (filters(found), weights(found)) == (FILTERS, WEIGHTS)


def test_profile_is_selected_by_scheduler_name() -> None:
    source = {"profiles": [{"schedulerName": "one"}, {"schedulerName": "two", "plugins": {"score": disabled("*")}}]}
    assert policy_from_configuration(source).name == "one"
    assert weights(policy_from_configuration(source, "two")) == {}
    assert policy_from_configuration(source, "two", name="mine").name == "mine"
    with pytest.raises(UnknownName, match=r"unknown profile 'tow'; did you mean 'two'\?"):
        policy_from_configuration(source, "tow")


def test_policy_reports_summary_and_arguments() -> None:
    found = configured(NodeResourcesFit={"scoringStrategy": {"type": "MostAllocated"}})
    assert found.summary == "The profile default-scheduler of a KubeSchedulerConfiguration."
    assert "MostAllocated" in json.dumps(found.arguments())


# -- arguments ---------------------------------------------------------------------


def test_resource_score_arguments_are_parsed() -> None:
    resources = [{"name": "memory", "weight": 3}, {"name": "nvidia.com/gpu"}, {"name": "cpu", "weight": 0}]
    for kind, strategy in (("LeastAllocated", plugins.LeastAllocated), ("MostAllocated", plugins.MostAllocated)):
        found = configured(NodeResourcesFit={"scoringStrategy": {"type": kind, "resources": resources}})
        assert plugin(found, "NodeResourcesFit").strategy == strategy({"memory": 3, "nvidia.com/gpu": 1, "cpu": 1})
        assert list(plugin(found, "NodeResourcesFit").strategy.resources) == ["memory", "nvidia.com/gpu", "cpu"]
    balanced = configured(NodeResourcesBalancedAllocation={"resources": resources[1:]})
    assert plugin(balanced, "NodeResourcesBalancedAllocation").resources == {"nvidia.com/gpu": 1, "cpu": 1}
    empty = configured(NodeResourcesFit={"scoringStrategy": {"resources": []}})
    assert plugin(empty, "NodeResourcesFit") == plugins.NodeResourcesFit()


def test_requested_to_capacity_ratio_shape_is_parsed() -> None:
    shape = [{"utilization": 0, "score": 10}, {"utilization": 40}, {"utilization": 100, "score": 3}]
    strategy = {"type": "RequestedToCapacityRatio", "requestedToCapacityRatio": {"shape": shape}}
    found = plugin(configured(NodeResourcesFit={"scoringStrategy": strategy}), "NodeResourcesFit").strategy
    assert found == plugins.RequestedToCapacityRatio(None, ((0, 10), (40, 0), (100, 3)))


def test_ignored_resources_are_parsed() -> None:
    found = configured(NodeResourcesFit={"ignoredResources": ["a.io/x"], "ignoredResourceGroups": ["b.io", "c.io"]})
    fit = plugin(found, "NodeResourcesFit")
    assert (fit.ignored, fit.ignored_groups) == (("a.io/x",), ("b.io", "c.io"))
    (score,) = (score for score, _ in found.scores if score.name == fit.name)
    assert score == fit


def test_added_node_affinity_is_parsed() -> None:
    term = {"matchExpressions": [{"key": "rack", "operator": "In", "values": ["r1"]}]}
    added = {REQUIRED: {"nodeSelectorTerms": [term]}, PREFERRED: [{"weight": 7, "preference": term}]}
    found = plugin(configured(NodeAffinity={"addedAffinity": added}), "NodeAffinity")
    parsed = NodeTerm((Requirement("rack", "In", ("r1",)),))
    assert (found.added_required, found.added_preferred) == ((parsed,), ((7, parsed),))
    assert plugin(configured(NodeAffinity={"addedAffinity": None}), "NodeAffinity") == plugins.NodeAffinity()


def test_default_spread_constraints_are_parsed() -> None:
    constraint = {"topologyKey": "rack", "maxSkew": 2, "whenUnsatisfiable": "DoNotSchedule", "minDomains": 3}
    found = configured(PodTopologySpread={"defaultingType": "List", "defaultConstraints": [constraint]})
    expected = (SpreadConstraint("rack", 2, True, None, min_domains=3),)
    assert plugin(found, "PodTopologySpread").defaults == expected
    none = configured(PodTopologySpread={"defaultingType": "List"})
    assert plugin(none, "PodTopologySpread").defaults == ()
    assert plugin(configured(PodTopologySpread={"defaultingType": "System"}), "PodTopologySpread").defaults is None


def test_inter_pod_affinity_and_preemption_arguments_are_parsed() -> None:
    args = {"hardPodAffinityWeight": 0, "ignorePreferredTermsOfExistingPods": True}
    found = plugin(configured(InterPodAffinity=args), "InterPodAffinity")
    assert (found.hard_weight, found.ignore_preferred_of_existing) == (0, True)
    args = {"minCandidateNodesPercentage": 0, "minCandidateNodesAbsolute": 3}
    assert configured(DefaultPreemption=args).post_filter == DefaultPreemption(0, 3)


def test_args_may_carry_their_kind() -> None:
    header = {"apiVersion": HEADER["apiVersion"], "kind": "InterPodAffinityArgs"}
    found = configured(InterPodAffinity={**header, "hardPodAffinityWeight": 5}, ImageLocality={})
    assert plugin(found, "InterPodAffinity").hard_weight == 5


# -- sources -----------------------------------------------------------------------

YAML = """\
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
leaderElection:
  leaderElect: false
percentageOfNodesToScore: 100
profiles:
- schedulerName: packer
  plugins:
    score:
      disabled:
      - name: PodTopologySpread
      enabled:
      - name: NodeResourcesFit
        weight: 5
  pluginConfig:
  - name: NodeResourcesFit
    args:
      scoringStrategy:
        type: MostAllocated
"""


def is_the_packer(found: Policy) -> bool:
    strategy = plugin(found, "NodeResourcesFit").strategy
    return (found.name, weights(found)["NodeResourcesFit"], strategy) == ("packer", 5, plugins.MostAllocated())


def test_yaml_and_json_are_read_from_text_and_files(tmp_path: Path) -> None:
    yaml = pytest.importorskip("yaml")
    content = yaml.safe_load(YAML)
    (tmp_path / "config.yaml").write_text(YAML)
    (tmp_path / "config.json").write_text(json.dumps(content))
    paths = (tmp_path / "config.yaml", str(tmp_path / "config.json"))
    for source in (YAML, json.dumps(content), content, *paths):
        assert is_the_packer(policy_from_configuration(source))


@pytest.mark.long
def test_policy_from_file_is_named_after_file(tmp_path: Path) -> None:
    paths = [tmp_path / name for name in ("spread.json", "pack.v2.json")]
    for path in paths:
        path.write_text(json.dumps(HEADER))
    compared = compare(Cluster.synthetic(2), Workload.synthetic(3), map(str, paths), [0, 1], progress=False)
    assert compared.frame["policy"].unique().tolist() == ["spread", "pack.v2"]


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("none.yaml", "cannot read a configuration from 'none.yaml': there is no such file"),
        ("{", "the configuration: not JSON"),
        ("a:\n- b: [", "the configuration: not YAML"),
        ("a\nb", "the configuration is a string; expected an object"),
        ([], "expected a path, a string or an object"),
        ({"kind": "Pod"}, "found Pod; expected KubeSchedulerConfiguration"),
        ({"apiVersion": "kubescheduler.config.k8s.io/v1beta3"}, "apiVersion is 'kubescheduler.config.k8s.io/v1beta3'"),
        ({"profile": []}, "unknown field 'profile'; did you mean 'profiles'?"),
        ({"profiles": {}}, "profiles is {}; expected a list"),
        ({"profiles": [[]]}, "profiles[0] is []; expected an object"),
        ({"profiles": [{"plugin": {}}]}, "did you mean 'plugins'? Known: percentageOfNodesToScore"),
        ({"profiles": [{}, {}]}, "profiles[1].schedulerName is 'default-scheduler'; expected a unique name"),
        ({"profiles": [{"schedulerName": 7}]}, "profiles[0].schedulerName is 7; expected a string"),
        ({"percentageOfNodesToScore": 101}, "percentageOfNodesToScore is 101; expected an integer from 0 to 100"),
        ({1: 2}, "expected string keys, not 1"),
    ],
)
def test_invalid_configuration_raises(source: Any, message: str) -> None:
    pytest.importorskip("yaml")
    with pytest.raises(InputError) as caught:
        policy_from_configuration(source)
    assert message in str(caught.value)


@pytest.mark.parametrize(
    ("points", "message"),
    [
        ({"scores": {}}, "unknown extension point 'scores'; did you mean 'score'?"),
        ({"score": []}, "plugins.score is []; expected an object"),
        ({"score": {"enable": []}}, "unknown field 'enable'; did you mean 'enabled'?"),
        ({"score": enabled("NodeResourceFit")}, "unknown plugin 'NodeResourceFit'; did you mean 'NodeResourcesFit'?"),
        ({"score": enabled("NodeResourceFit")}, "Check profiles[0].plugins.score.enabled[0].name."),
        ({"multiPoint": enabled("Coscheduling")}, "unknown plugin 'Coscheduling'"),
        ({"score": enabled("ImageLocality", "ImageLocality")}, "enabled[1].name is 'ImageLocality'; expected each"),
        ({"score": enabled(ImageLocality=-1)}, "enabled[0].weight is -1; expected an integer from 0"),
        ({"score": enabled(ImageLocality="2")}, "enabled[0].weight is '2'; expected an integer"),
        ({"filter": enabled("ImageLocality")}, "filter.enabled is 'ImageLocality'; expected a plugin that implements"),
        ({"score": {"enabled": [{}]}}, "score.enabled[0].name is None; expected a string"),
        (
            {"preFilter": disabled("NodeResourcesFit")},
            "NodeResourcesFit is disabled at preFilter but enabled at filter",
        ),
        ({"preScore": disabled("*")}, "TaintToleration is disabled at preScore but enabled at score"),
    ],
)
def test_invalid_plugin_sets_raise(points: Json, message: str) -> None:
    with pytest.raises(InputError) as caught:
        configured(points)
    assert message in str(caught.value)


TERM = {"matchExpressions": [{"key": "a", "operator": "Is", "values": ["b"]}]}
RATIO = {"type": "RequestedToCapacityRatio"}
POINT = {"topologyKey": "rack", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}


@pytest.mark.parametrize(
    ("name", "args", "message"),
    [
        ("NodeResourcesFi", {}, "did you mean 'NodeResourcesFit'?"),
        ("NodeResourcesFit", [], "pluginConfig[0].args is []; expected an object"),
        (
            "NodeResourcesFit",
            {"kind": "NodeAffinityArgs"},
            "args.kind is 'NodeAffinityArgs'; expected NodeResourcesFitArgs",
        ),
        ("NodeResourcesFit", {"scoringStrategi": {}}, "unknown argument of NodeResourcesFit 'scoringStrategi'"),
        ("NodeResourcesFit", {"ignoredResources": "x"}, "args.ignoredResources is a string; expected a list"),
        ("NodeResourcesFit", {"ignoredResourceGroups": ["a/b"]}, "ignoredResourceGroups[0] is 'a/b'; expected a group"),
        ("NodeResourcesFit", {"scoringStrategy": {"type": "Most"}}, "scoringStrategy.type is 'Most'; expected one of"),
        ("NodeResourcesFit", {"scoringStrategy": {"kind": "x"}}, "unknown field 'kind'"),
        ("NodeResourcesFit", {"scoringStrategy": {"resources": [{}]}}, "resources[0].name is None; expected a string"),
        ("NodeResourcesFit", {"scoringStrategy": {"resources": [{"name": "cpu", "weight": 101}]}}, "from 0 to 100"),
        (
            "NodeResourcesFit",
            {"scoringStrategy": {"resources": [{"name": "cpu"}] * 2}},
            "expected each resource at most once",
        ),
        ("NodeResourcesFit", {"scoringStrategy": RATIO}, "requestedToCapacityRatio is None; expected an object"),
        ("NodeResourcesBalancedAllocation", {"resources": [{"name": "cpu", "weight": 2}]}, "integer from 0 to 1"),
        ("NodeAffinity", {"addedAffinity": {"required": {}}}, "unknown field 'required'. Known: preferredDuring"),
        (
            "NodeAffinity",
            {"addedAffinity": {REQUIRED: {"nodeSelectorTerms": [TERM]}}},
            "operator is 'Is'; expected one of",
        ),
        ("NodeAffinity", {"addedAffinity": {PREFERRED: [{"weight": -1, "preference": {}}]}}, "[0].weight is -1"),
        ("PodTopologySpread", {"defaultConstraints": [POINT]}, "defaultingType is 'System'; expected List"),
        ("PodTopologySpread", {"defaultingType": "list"}, "defaultingType is 'list'; expected one of System, List"),
        ("PodTopologySpread", {"defaultConstraints": [{**POINT, "maxSkw": 1}]}, "did you mean 'maxSkew'?"),
        ("PodTopologySpread", {"defaultConstraints": [{**POINT, "labelSelector": {}}]}, "labelSelector is {}"),
        ("PodTopologySpread", {"defaultConstraints": [POINT] * 2}, "defaultingType is 'System'"),
        ("InterPodAffinity", {"hardPodAffinityWeight": 101}, "hardPodAffinityWeight is 101; expected an integer"),
        ("InterPodAffinity", {"hardPodAffinityWeight": True}, "hardPodAffinityWeight is True"),
        ("InterPodAffinity", {"ignorePreferredTermsOfExistingPods": 1}, "is 1; expected true or false"),
        ("DefaultPreemption", {"minCandidateNodesPercentage": 101}, "minCandidateNodesPercentage is 101"),
        ("DefaultPreemption", {"minCandidateNodesPercentage": 0, "minCandidateNodesAbsolute": 0}, "above 0"),
        ("ImageLocality", {"threshold": 1}, "ImageLocality takes no arguments"),
    ],
)
def test_invalid_plugin_arguments_raise(name: str, args: Any, message: str) -> None:
    with pytest.raises(InputError) as caught:
        configured(**{name: args})
    assert message in str(caught.value)


@pytest.mark.parametrize(
    ("shape", "message"),
    [
        ([], "shape is []; expected at least one point"),
        ([{"utilization": 101, "score": 1}], "shape[0].utilization is 101; expected an integer from 0 to 100"),
        ([{"utilization": 5, "score": 11}], "shape[0].score is 11; expected an integer from 0 to 10"),
        ([{"utilization": 5}, {"utilization": 5}], "shape[1].utilization is 5; expected an integer from 6 to 100"),
        ([{"utilization": True}], "shape[0].utilization is True"),
        ([{"utilisation": 5}], "did you mean 'utilization'?"),
    ],
)
def test_invalid_shapes_raise(shape: Any, message: str) -> None:
    with pytest.raises(InputError) as caught:
        configured(NodeResourcesFit={"scoringStrategy": {**RATIO, "requestedToCapacityRatio": {"shape": shape}}})
    assert message in str(caught.value)


def test_duplicate_plugin_config_raises() -> None:
    twice = {"profiles": [{"pluginConfig": [{"name": "ImageLocality"}] * 2}]}
    with pytest.raises(InputError, match=r"pluginConfig\[1\].name is 'ImageLocality'; expected each plugin at most"):
        policy_from_configuration(twice)


def test_duplicate_default_constraint_raises() -> None:
    with pytest.raises(InputError, match=r"defaultConstraints\[1\] is 'rack'; expected each topologyKey once"):
        configured(PodTopologySpread={"defaultingType": "List", "defaultConstraints": [POINT, POINT]})


@pytest.mark.parametrize(
    ("document", "percentage"),
    [
        ({"percentageOfNodesToScore": 30}, 30),
        ({"profiles": [{"percentageOfNodesToScore": 5}], "percentageOfNodesToScore": 100}, 5),
        ({"profiles": [{"percentageOfNodesToScore": 0}], "percentageOfNodesToScore": 30}, None),
        ({"profiles": [{}], "percentageOfNodesToScore": 100}, None),
        ({"percentageOfNodesToScore": None}, None),
    ],
)
def test_percentage_of_nodes_to_score_sets_sampling(document: Any, percentage: int | None) -> None:
    sampling = policy_from_configuration(document).sampling
    assert sampling == (None if percentage is None else Sampling(percentage))


def test_extenders_warn() -> None:
    with pytest.warns(UserWarning, match="extenders are not supported"):
        policy_from_configuration({"extenders": [{"urlPrefix": "http://x"}]})


# -- parsers shared with the manifest reader -----------------------------------------


def test_selectors_are_parsed() -> None:
    assert parse_selector(None, "s") is None
    assert parse_selector({}, "s") == ()
    rule = {"key": "b", "operator": "NotIn", "values": ["2", "1"]}
    assert parse_selector({"matchExpressions": [rule], "matchLabels": {"c": "", "a": "1"}}, "s") == (
        Requirement("a", "In", ("1",)),
        Requirement("c", "In", ("",)),
        Requirement("b", "NotIn", ("2", "1")),
    )
    assert parse_match_labels({}, "s") == ()


@pytest.mark.parametrize(
    ("found", "message"),
    [
        ([], "s is []; expected an object"),
        ({"matchLabels": {"a": 1}}, "s.matchLabels.a is 1; expected a string"),
        ({"matchExpressions": {}}, "s.matchExpressions is {}; expected a list"),
        ({"matchExpressions": [{"operator": "In"}]}, "s.matchExpressions[0].key is None; expected a string"),
        (
            {"matchExpressions": [{"key": "a", "operator": "Gt", "values": ["1"]}]},
            "operator is 'Gt'; expected one of In",
        ),
        ({"matchExpressions": [{"key": "a", "operator": "In"}]}, "values is []; expected at least one value for In"),
        ({"matchExpressions": [{"key": "a", "operator": "Exists", "values": ["1"]}]}, "expected no values for Exists"),
    ],
)
def test_invalid_selectors_raise(found: Any, message: str) -> None:
    with pytest.raises(InputError) as caught:
        parse_selector(found, "s")
    assert message in str(caught.value)


def test_invalid_node_term_is_kept_unless_strict() -> None:
    for rule in (
        {"key": "a", "operator": "Is", "values": ["b"]},
        {"key": "a", "operator": "Gt", "values": ["1", "2"]},
        {"key": "a", "operator": "In"},
    ):
        term = {"matchExpressions": [rule]}
        kept = Requirement(rule["key"], rule["operator"], tuple(rule.get("values", ())))  # type: ignore[arg-type]
        assert parse_node_term(term, "t") == NodeTerm((kept,))
        with pytest.raises(InputError, match=r"t\.matchExpressions\[0\]"):
            parse_node_term(term, "t", strict=True)
    with pytest.raises(InputError, match="did you mean 'matchFields'"):
        parse_node_term({"matchField": []}, "t", strict=True)
    assert parse_node_term({}, "t") == NodeTerm()


def test_node_terms_are_parsed_and_validated() -> None:
    assert parse_node_terms(None, "t") is None
    assert parse_node_terms({}, "t") == ()
    fields = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}
    term = NodeTerm((), (Requirement("metadata.name", "In", ("n1",)),))
    assert parse_node_terms({"nodeSelectorTerms": [fields]}, "t") == (term,)
    assert parse_preferred_node_terms([{"weight": 0, "preference": fields}], "p") == ((0, term),)
    with pytest.raises(InputError, match=r"p\[0\]\.weight is None; expected an integer"):
        parse_preferred_node_terms([{"preference": fields}], "p")


def test_spread_constraints_are_parsed_and_validated() -> None:
    policies = {"nodeAffinityPolicy": "Ignore", "nodeTaintsPolicy": "Honor", "labelSelector": {}}
    assert parse_spread_constraint({**POINT, **policies}, "c") == SpreadConstraint("rack", 1, False, (), 1, False, True)
    for change, message in (
        ({"whenUnsatisfiable": None}, "c.whenUnsatisfiable is None; expected one of DoNotSchedule, ScheduleAnyway"),
        ({"maxSkew": 0}, "c.maxSkew is 0; expected an integer from 1"),
        ({"nodeTaintsPolicy": "honor"}, "c.nodeTaintsPolicy is 'honor'; expected one of Honor, Ignore"),
    ):
        with pytest.raises(InputError) as caught:
            parse_spread_constraint({**POINT, **change}, "c")
        assert message in str(caught.value)
