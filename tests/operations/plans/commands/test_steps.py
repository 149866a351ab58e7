"""The shell script of a plan. A shell function takes the place of kubectl; tests/servers runs the real one."""

import json
import shutil
import subprocess

import pytest

from k8slab.operations.plans.answers.room import move_steps
from k8slab.operations.plans.commands.steps import (
    AwaitNodes,
    Comment,
    Drain,
    Evict,
    Matching,
    MoveByHand,
    Patch,
    script,
)

SHELLS = [name for name in ("sh", "bash", "zsh") if shutil.which(name)]
NODES = [f"ip-10-0-{number}-17.eu-central-1.compute.internal" for number in range(30)]
POD = "payments/checkout-backend-7bf6c9d88d-4q999"
SPEC = {"containers": [{"name": f"c{number}", "resources": {"requests": {"cpu": "1"}}} for number in range(9)]}
PATCH = {"kind": "Deployment", "metadata": {"name": "web", "namespace": "shop"}, "spec": SPEC}


def run(steps, kubectl, shell="sh", sleep=":"):
    text = "\n".join([f"sleep() {{ {sleep}; }}", f"kubectl() {{ {kubectl}; }}", *script(steps)])
    return subprocess.run([shell, "-c", text], capture_output=True, text=True, timeout=60, stdin=subprocess.DEVNULL)


def test_lines_have_at_most_100_characters():
    steps = [Comment(" ".join(NODES)), Drain(NODES), Patch(PATCH, waits=True), MoveByHand({POD: NODES[0]})]
    steps += move_steps([Evict(POD, NODES[0], Matching(1, "app=checkout-backend,pod-template-hash=7bf6c9d88d"))])
    assert max(map(len, "\n".join(script(steps)).splitlines())) <= 100


@pytest.mark.parametrize("shell", SHELLS)
def test_commands_over_several_lines_keep_their_arguments(shell):
    assert run([Drain(NODES)], 'echo "$@"', shell).stdout.split()[5:] == NODES
    assert json.loads(run([Patch(PATCH, waits=False)], 'echo "$6"', shell).stdout) == {"spec": SPEC}


@pytest.mark.parametrize("shell", SHELLS)
def test_drain_waits_until_all_new_nodes_exist(shell, tmp_path):
    """Each query finds one more node."""
    nodes = tmp_path / "nodes"
    kubectl = f'if [ "$1" = get ]; then echo node >>{nodes}; cat {nodes}; else echo "$1" $(wc -l <{nodes}); fi'
    assert run([AwaitNodes([Matching(3, "zone=a")]), Drain("a")], kubectl, shell).stdout == "wait 3\ndrain 3\n"


def test_drain_does_not_start_if_the_new_nodes_do_not_become_ready():
    done = run([AwaitNodes([Matching(1, "zone=a")]), Drain("a")], 'echo "$1"; [ "$1" != wait ]')
    assert (done.returncode, done.stdout) == (1, "wait\n")


def test_drain_does_not_start_if_the_new_nodes_never_appear():
    done = run([AwaitNodes([Matching(1, "zone=a")]), Drain("a")], '[ "$1" = get ] || echo "$1"', sleep="tries=900")
    assert (done.returncode, done.stdout, done.stderr) == (1, "", "Fewer than 1 match: nodes -l zone=a\n")


@pytest.mark.parametrize("shell", SHELLS)
def test_drain_waits_until_a_pod_was_moved_by_hand(shell):
    kubectl = 'if [ "$1" != get ] || [ "${slept:-0}" -lt 3 ]; then echo "$1" $slept; fi'
    done = run([MoveByHand({POD: "a"}), Drain("a")], kubectl, shell, sleep="slept=$((${slept:-0} + 1))")
    assert done.stdout == "drain 3\n"


def test_wait_for_a_pod_that_is_never_moved_ends_with_its_name():
    done = run([MoveByHand({POD: "a"}), Drain("a")], 'echo "$1"', sleep="tries=$((tries + 100))")
    assert (done.returncode, done.stdout, POD in done.stderr) == (1, "", True)


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("step", [MoveByHand({POD: "a"}), AwaitNodes([Matching(1)]), Patch(PATCH, waits=True)])
def test_first_error_stops_the_script(step, shell):
    done = run([step, Drain("a")], "echo Forbidden >&2; return 1", shell)
    assert (done.returncode, done.stderr) == (1, "Forbidden\n")


def test_each_kubectl_command_that_waits_has_a_timeout():
    steps = [Patch(PATCH, waits=True), AwaitNodes([Matching(1)]), *move_steps([Evict(POD, "a")]), Drain("a")]
    calls = [line.split() for line in run(steps, 'echo "$@"').stdout.splitlines()]
    waits = [words for words in calls if words[0] in ("rollout", "wait", "drain")]
    assert ["--timeout=30m" in words for words in waits] == [True] * 5


def test_refused_eviction_ends_the_moves_and_removes_the_taint():
    done = run(move_steps([Evict(POD, "a"), Evict(POD, "b")]), 'echo "$1 $3 $4"; [ "$1" != create ]')
    assert done.returncode == 1
    assert [line.split()[0] for line in done.stdout.splitlines()] == ["taint", "taint", "create", "taint"]
    assert done.stdout.endswith("taint --all k8slab.io/plan-\n")
