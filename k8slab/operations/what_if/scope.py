"""The line under a verdict, which says what was checked and what was not."""

from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.operations.what_if.change import Change

REMOVAL_SCOPE: Final = "Checked: room for the pods of each node, budgets. Not checked: the application, its load."


def describe_scope(change: Change, dump: Dump, *, tests_maximum: bool = False, has_findings: bool = True) -> str:
    """Return the line for a change to a dump.

    tests_maximum : whether the maximum of an applied autoscaler was simulated
    has_findings  : whether the question looks for all kinds of findings
    """
    checked = ["scheduling", "quotas"]
    unchecked = ["the application", "its load"]
    if change.drain:
        checked.append("budgets")
    if change.apply is not None or change.restart:
        checked.append("rollouts")
    if tests_maximum:
        checked.append("room for the autoscaler's maximum")
    if change.apply is not None:
        unchecked += ["images", "probe results", "network rules"]
        if not has_findings:
            unchecked += ["Services", "Secrets and ConfigMaps"]
        else:
            checked.append("keys of applied Secrets and ConfigMaps")
            if dump.count("Service"):
                checked.append("Service selectors and named ports")
            else:
                unchecked.append("Services (the dump has none)")
        (checked if change.server_dry_run else unchecked).append("the API server's validation")
    if change.with_autoscalers:
        checked.append("node autoscaling")
    return f"Checked: {', '.join(checked)}. Not checked: {', '.join(unchecked)}."
