"""The effect of each notice on a verdict. A notice that is in none of these lists rules out an ok answer."""

from k8slab.datasets.kubernetes.notice_kinds import NOTICE_KINDS
from k8slab.domain.notices import Notice
from k8slab.operations.what_if import caveats
from k8slab.operations.what_if.checks import verdict

REFUSALS = """
    critical-priority kueue-refused pod-security preset-field refused-manifest refused-pod terminating-namespace
    tiny-limit
"""
ROUTINE = """
    idle-cron-job
    autoscaled autoscaler-group cron-job descheduler drifted-node finished helm-hook inactive kueue-object
    kueue-other node-age other-file rejected replaced resized scaled-down server-validated static-node unchanged
    unchanged-object unused-kind vertical-autoscaler
"""
OTHERS_THAT_CAN_BE_OK = """
    empty-node group-spot-price missing-request
    argo-update assumed-namespace assumed-node assumed-sizes attach-limits autoscaler-off autoscaler-version
    booting-claim booting-node default-flags descheduler-ignored descheduler-time estimated-price expanded
    group-price group-size group-without-nodes guessed-group injected karpenter-version kueue-defaults
    kueue-inactive kueue-limited missing-class missing-label missing-replicas mixed-group new-namespace
    no-controller no-node-claim no-priorities node-pool-setting not-ready not-rolled-out quota removed-field
    reset-replicas resized-replacement scheduler-alias security-context server-deferred stale-dump tiny-request
    newer-autoscaler unmanaged-node unused-weight
"""
CAVEATS = """
    empty-node missing-request
    accepted accepts-nothing assumed-node insights-archive newer-kubernetes no-budgets no-validation node-autoscaler
    one-order outage-by-chance pod-autoscaler resized-replacement security-context server-deferred stale-dump
"""
NOTICES = [Notice(code, code) for code in [*NOTICE_KINDS, "added-later"]]


def codes(notices):
    return {notice.code for notice in notices}


def test_only_the_listed_notices_allow_an_ok_answer():
    allowed = codes(NOTICES) - codes(verdict.unevaluated(NOTICES))
    assert allowed == {*ROUTINE.split(), *OTHERS_THAT_CAN_BE_OK.split()}


def test_refusals_make_an_answer_unsafe():
    assert codes(filter(verdict.is_refusal, NOTICES)) == set(REFUSALS.split())


def test_routine_notices_cannot_change_a_verdict():
    assert codes(filter(caveats.is_routine, NOTICES)) == set(ROUTINE.split())


def test_an_answer_repeats_its_caveats_and_notes():
    notices = [*NOTICES, *(Notice(code, code) for code in CAVEATS.split())]
    assert codes(caveats.among(notices)) == set(CAVEATS.split())
    assert set(caveats.notes(NOTICES)) == {"server-validated", "unchanged-object"}
