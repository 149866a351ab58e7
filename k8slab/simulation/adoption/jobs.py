"""Read what remains of a Job, and its rules for pods that fail or are disrupted."""

import re
from typing import Any, Final

from k8slab.application.workloads.spec import JobRules
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.replicas import desired_job_pods
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.limits import MAX_INT32

_DEFAULT_BACKOFF_LIMIT: Final = 6
# The exit codes of a container that SIGKILL or SIGTERM ends.
_SIGNAL_CODES: Final = {137, 143}


def job_fields(job: ApiObject, pods: list[ApiObject], now_ns: int | None, *, deadline: bool) -> dict[str, Any]:
    """Return the fields of an `ImportedJob`. One without spec.completions ends with the pods that it runs at once.

    now_ns   : the time of the dump, if it is known
    deadline : whether activeDeadlineSeconds applies
    """
    spec = job.spec
    status = (job.previous or job).status  # A manifest that is applied over a live Job has no status of its own.
    parallelism = desired_job_pods(job, pods)
    succeeded = sum(pod.status.get("phase") == "Succeeded" for pod in pods)
    succeeded = max(succeeded, status.integer("succeeded", 0, MAX_INT32, 0))
    completions = spec.integer("completions", 0, MAX_INT32, parallelism + succeeded)
    per_index, max_failed, seconds = (
        None if spec.get(key) is None else spec.integer(key, 0, MAX_INT32)
        for key in ("backoffLimitPerIndex", "maxFailedIndexes", "activeDeadlineSeconds")
    )

    # status.failedIndexes lists numbers and ranges, such as "1,3-5".
    ranges = re.findall(r"(\d+)(?:-(\d+))?", str(status.get("failedIndexes") or ""))
    failed_indexes = sum(int(last or first) - int(first) + 1 for first, last in ranges)
    started_ns = None if seconds is None else status.timestamp_ns("startTime")
    elapsed_ns = 0 if started_ns is None or now_ns is None else max(0, now_ns - started_ns)
    # A failure policy needs the pod's final status, so it implies podReplacementPolicy Failed.
    default = "Failed" if spec.get("podFailurePolicy") else "TerminatingOrFailed"
    replacement = spec.choice("podReplacementPolicy", ("TerminatingOrFailed", "Failed"), default)
    rules = JobRules(
        on_disruption=_action_on_disruption(spec.inside("podFailurePolicy")),
        waits_for_failure=replacement == "Failed",
        limit_per_index=per_index,
        max_failed_indexes=None if max_failed is None else max_failed - failed_indexes,
        deadline_ns=max(0, seconds * SECOND_NS - elapsed_ns) if deadline and seconds is not None else NEVER,
    )

    # Subtract the completions and the failures that the Job already has.
    failures_allowed = spec.integer(
        "backoffLimit", 0, MAX_INT32, _DEFAULT_BACKOFF_LIMIT if per_index is None else MAX_INT32
    )
    remaining = max(1, completions - succeeded - failed_indexes)
    return {
        "parallelism": min(parallelism, remaining),
        "completions": remaining,
        "backoff_limit": max(0, failures_allowed - status.integer("failed", 0, MAX_INT32, 0)),
        "job_rules": rules,
    }


def _action_on_disruption(policy: Fields) -> str:
    """Return the action of the first rule that matches an evicted pod, whichever signal ends its containers."""
    for rule in policy.items("rules"):
        by_condition = any(
            entry.text("type") == "DisruptionTarget" and entry.get("status") in (None, "True", True)
            for entry in rule.items("onPodConditions")
        )
        exit_codes = rule.inside("onExitCodes")
        values = exit_codes.get("values") or []
        if not isinstance(values, list):
            exit_codes.fail("values", values, "a list of exit codes")
        # The rule must match the exit codes of both signals.
        by_code = exit_codes.content and all(
            (code in values) == (exit_codes.choice("operator", ("In", "NotIn")) == "In") for code in _SIGNAL_CODES
        )
        if by_condition or by_code:
            return rule.choice("action", ("Count", "Ignore", "FailIndex", "FailJob"))
    return "Count"
