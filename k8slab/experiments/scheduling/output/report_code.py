"""The Python example in the comparison report."""

import json
import re
import textwrap
from typing import Any, Final

from k8slab.analysis.methods.paragraphs import has_earlier_score
from k8slab.analysis.methods.policy_text import is_built_in
from k8slab.analysis.trials.question import question_of
from k8slab.policies import ALL_POLICY_NAMES, as_policy
from k8slab.units import comment
lazy from k8slab.experiments.scheduling.comparison import Comparison

_DEFAULT_POLICY: Final = "kube-default"


def example_code(comparison: Comparison, recipe: str | None) -> str:
    """Code that repeats the comparison, inspects one run and adds a custom policy.

    The report lacks the code of the user's own policies, so the example runs without them.
    """
    current = _built_in_names(comparison)
    built_in = [current[name] for name in comparison.ranked() if name in current]
    best = json.dumps(built_in[0] if built_in else _DEFAULT_POLICY)
    return f"""\
import numpy as np
import k8slab

{recipe or _recipe(comparison)}
{_compare_call(comparison)}
comparison.frame                               # one row per policy and seed
comparison.plot.allocation()

placement = comparison.placement({best}, seed={comparison.seeds[0]})
placement.plot.packing()
placement.unschedulable()                      # pods without a node, and the reasons
placement.explain(workload.names[0]).plot()    # one decision, node by node

@k8slab.score_plugin(weight=10)
def keep_idle_nodes_idle(requested_cpu_milli, score):
    score[:] = np.where(requested_cpu_milli > 0, 100.0, 0.0)

custom = k8slab.policy("kube-default").with_score(keep_idle_nodes_idle)
k8slab.compare(cluster, workload, [{best}, custom]).to_html("custom.html")
"""


def _built_in_names(comparison: Comparison) -> dict[str, str]:
    """Map the name of each built-in policy to its current name, which differs for least-stranded of 0.2.0.

    A user's policy may have the name of a built-in one, but not its summary too.
    """
    return {
        item.name: "least-stranded-0.2" if item.name == "least-stranded" and has_earlier_score(item) else item.name
        for item in comparison.policies
        if item.name in ALL_POLICY_NAMES
        and (has_earlier_score(item) or is_built_in(item.arguments()) or item.summary == as_policy(item.name).summary)
    }


def _compare_call(comparison: Comparison) -> str:
    """The call to compare(), with the options that differ from their defaults."""
    current = _built_in_names(comparison)
    built_in = list(current.values()) or [_DEFAULT_POLICY]
    lines = textwrap.wrap(f"policies = {json.dumps(built_in)}", 96, subsequent_indent=" " * 12, break_on_hyphens=False)
    custom = [policy.name for policy in comparison.policies if policy.name not in current]
    if custom:
        lines.append(comment(f"add your own policies: {', '.join(custom)}"))
    arguments = ["cluster", "workload", "policies"]
    seeds = comparison.seeds
    if list(seeds) != list(range(10)):
        arguments.append(f"seeds=range({len(seeds)})" if list(seeds) == list(range(len(seeds))) else f"seeds={seeds}")
    for option, default in (("order", "shuffled"), ("node_order", "given"), ("gpu_model", "devices")):
        if getattr(comparison, option) != default:
            arguments.append(f'{option}="{getattr(comparison, option)}"')
    if not comparison.daemons_first:
        arguments.append("daemons_first=False")
    if comparison.trials.times:
        arguments.append('metric="seconds"')
    if comparison.departures is not None:
        lines.append("# departures: the array that says when pods leave")
        arguments.append("departures=departures")
    lines.append(f"comparison = k8slab.compare({', '.join(arguments)})")
    if question := question_of(comparison):
        baseline = current.get(question.baseline, question.baseline)
        stated = {"metric": question.metrics, "baseline": baseline, "better": question.better}
        options = ", ".join(f"{name}={json.dumps(value)}" for name, value in stated.items() if value)
        call = f"comparison = comparison.focus({options})"
        is_known = {*question.metrics, *question.better}.isdisjoint(
            [*comparison.trials.user_metrics, *comparison.trials.added]
        )
        lines.append(call if is_known and baseline not in custom else f"# with your own policies and metrics: {call}")
    return "\n".join(lines)


def _recipe(comparison: Comparison) -> str:
    if all(dataset.source.startswith("openb, embedded") for dataset in (comparison.cluster, comparison.workload)):
        return "cluster, workload = k8slab.datasets.openb()"
    return f"cluster = {_origin(comparison.cluster, 'Cluster')}\nworkload = {_origin(comparison.workload, 'Workload')}"


def _origin(dataset: Any, kind: str) -> str:
    # A source is free text, such as a file name, so it becomes code only if it is exactly a call with numbers.
    if re.fullmatch(rf"{kind}\.synthetic\(\d+(, [a-z]+=\d+)*\)", dataset.source):
        return f"k8slab.{dataset.source}"
    first_line = dataset.source.partition("\n")[0]
    return f'k8slab.{kind}.load("{kind.lower()}.csv")    {comment(first_line)}'
