"""The words of cluster-autoscaler's command line, before they become its settings."""

import pytest

from k8slab.domain.node_autoscaling.cluster_autoscaler.flags import parse_flags
from k8slab.domain.node_autoscaling.node_template import GROUP_LABEL


@pytest.mark.parametrize(
    ("text", "groups"),
    [("0:0:a:b", [("a:b", 0, 0)]), ("1:2:a", [("a", 1, 2)]), ("-1:2:a", []), ("2:1:a", []), ("0:1:", [])],
)
def test_group_needs_a_name_and_ordered_bounds(text, groups):
    flags = parse_flags([f"--nodes={text}"])
    assert (flags.groups, len(flags.invalid)) == (groups, 1 - len(groups))


@pytest.mark.parametrize(
    ("words", "unknown"),
    [
        ([], []),
        (["/bin/cluster-autoscaler"], []),
        (["/bin/other"], ["/bin/other"]),
        (["--status-config-map-name=cluster-autoscaler", "expander"], ["expander"]),
    ],
)
def test_only_the_program_is_skipped(words, unknown):
    flags = parse_flags(words)
    assert (flags.unknown, flags.invalid) == (unknown, [])
    assert len(flags.values) == sum(word.startswith("--") for word in words)


def test_essential_arguments_leave_out_logging_and_unknown_values():
    flags = parse_flags("-v=4 --leader-elect --expander=price --expander=random --token=x word")
    assert flags.essential() == ["--expander=price", "--expander=random", "--token"]
    assert (flags.last("expander"), flags.last("namespace", "none")) == ("random", "none")


def test_successor_of_the_bulk_delete_flag_prevails_in_any_order():
    words = ["--max-scale-down-parallelism=3", "--max-empty-bulk-delete=7"]
    for command, expected in ((words, 3), (words[::-1], 3), (words[1:], 7)):
        assert parse_flags(command).settings == {"max_scale_down_parallelism": expected}


@pytest.mark.parametrize(("chain", "kept"), [("grpc,price", "price"), ("grpc", "random")])
def test_grpc_is_dropped_from_the_expanders(chain, kept):
    flags = parse_flags([f"--expander={chain}"])
    assert (flags.settings, flags.unmodeled) == ({"expander": kept}, ["grpc in --expander"])


@pytest.mark.parametrize(
    ("command", "ignored"),
    [
        ("", None),
        ("--balance-similar-node-groups", ()),
        ("--balancing-ignore-label=a --cloud-provider=gce", ("a", GROUP_LABEL, "topology.gke.io/zone")),
    ],
)
def test_labels_that_balancing_ignores(command, ignored):
    assert parse_flags(command).settings.get("balancing_ignore_labels") == ignored


def test_balancing_labels_accumulate():
    assert parse_flags("--balancing-label a --balancing-label b").settings == {"balancing_labels": ("a", "b")}


@pytest.mark.parametrize(("text", "expected"), [("0", "0s"), ("-0", "0s"), ("10m", "10m"), ("10", None)])
def test_only_a_duration_of_zero_needs_no_unit(text, expected):
    assert parse_flags([f"--scale-down-delay-after-delete={text}"]).settings.get("delay_after_delete") == expected
