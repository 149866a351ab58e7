"""`ClusterAutoscaler.from_flags` applies, accepts, reports or rejects each flag."""

from dataclasses import replace

import pytest

import k8slab
from k8slab.domain.node_autoscaling.cluster_autoscaler import flags
from k8slab.errors import InputError, InputWarning, UnknownName
from k8slab.simulation import ClusterAutoscaler, Deployment, cluster_of

GROUPS = [{"name": "web", "instance_type": "general-4", "min_size": 1}]
DEFAULT = ClusterAutoscaler(groups=GROUPS)


def from_flags(command, **settings):
    return ClusterAutoscaler.from_flags(command, groups=GROUPS, **settings)


@pytest.mark.parametrize(
    "command",
    [
        ["--scale-down-unneeded-time=2m", "--skip-nodes-with-local-storage=false", "--ignore-daemonsets-utilization"],
        "./cluster-autoscaler -v 4 --scale_down_unneeded_time 2m \\\n --ignore-daemonsets-utilization --leader-elect "
        "--skip-nodes-with-local-storage=F --nodes=1:10:web --max-pod-eviction-time=120s --stderrthreshold=info",
    ],
)
def test_flags_set_their_arguments(command):
    changes = {"unneeded_time": "2m", "skip_nodes_with_local_storage": False, "ignore_daemonsets_utilization": True}
    assert from_flags(command) == replace(DEFAULT, **changes)


@pytest.mark.long
def test_every_mapped_flag_changes_its_argument():
    values = {flags._duration: "7s", int: "7", float: "0.7", str: "0:7"}
    for name, (setting, parser) in flags._SETTINGS.items():
        value = "price" if name == "expander" else values.get(parser) or str(not getattr(DEFAULT, setting))
        autoscaler = from_flags([f"--{name}={value}", "--cloud-provider=aws"])
        assert getattr(autoscaler, setting) != getattr(DEFAULT, setting), name


def test_each_flag_is_in_one_table():
    assert len(flags.KNOWN_FLAGS) == len(set(flags.KNOWN_FLAGS))


def test_settings_prevail_over_flags():
    assert from_flags("--scan-interval=1m", scan_interval="5s").scan_interval == "5s"


@pytest.mark.parametrize(
    ("command", "error", "message"),
    [
        ("--scale-down-unneded-time=1m", UnknownName, "did you mean '--scale-down-unneeded-time'"),
        ("--scale-down-enabled false", UnknownName, "takes its value after ="),
        ("--scan-interval=soon", InputError, "--scan-interval=soon; expected a duration"),
        ("--scale-down-enabled=no", InputError, "expected true or false"),
        ("--expander", InputError, "--expander needs a value"),
        ("--nodes=3:1:web", InputError, "expected MIN:MAX:NAME"),
        ("--cores-total=64", InputError, "expected a minimum and a maximum"),
        ("--expander=priority", InputError, "needs priorities"),
    ],
)
def test_invalid_flag_is_an_error(command, error, message):
    with pytest.raises(error, match=message):
        from_flags(command)


@pytest.mark.parametrize(
    "flag", ["--enforce-node-group-min-size=true", "--gpu-total=t4:0:4", "--nodes=1:3:web", "--expander=grpc"]
)
def test_unmodeled_flag_warns_and_is_a_notice_of_the_run(flag):
    with pytest.warns(InputWarning, match=f"not modeled: .*{flag.partition('=')[0]}"):
        autoscaler = from_flags([flag])
    web = Deployment("web", {"cpu": 1})
    run = k8slab.Simulation(cluster_of(autoscaler.groups), web, autoscalers=[autoscaler]).run("1m")
    assert [notice.code for notice in run.notices] == ["autoscaler-flag"]


def test_balancing_warns_if_the_group_label_tells_all_groups_apart():
    with pytest.warns(InputWarning, match="No groups .* are similar"):
        from_flags("--balance-similar-node-groups")
    assert not from_flags("--balance-similar-node-groups --cloud-provider=aws").notices
