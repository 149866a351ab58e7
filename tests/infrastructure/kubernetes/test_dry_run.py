"""The meaning of an API server's refusals. The messages have the forms that Kubernetes 1.34 uses."""

import pytest

from k8slab.infrastructure.kubernetes.connection import Response
from k8slab.infrastructure.kubernetes.dry_run import Problem, as_reply

FORBIDDEN = 'pods "web" is forbidden: '


def refusal(status, message, **fields):
    return as_reply(Response(status, {"kind": "Status", "message": message, **fields}))


@pytest.mark.parametrize(
    ("status", "message", "problem"),
    [
        (422, "spec.selector: field is immutable", Problem.INVALID),
        (400, "cannot unmarshal number into a string", Problem.INVALID),
        (413, "limit is 3145728", Problem.INVALID),
        (400, 'strict decoding error: unknown field "typo"', Problem.UNKNOWN_FIELD),
        (404, 'namespaces "shop" not found', Problem.NOT_FOUND),
        (400, 'admission webhook "a" denied the request: failed calling webhook', Problem.DENIED),
        (422, "ValidatingAdmissionPolicy 'a' with binding 'b' denied request: no", Problem.DENIED),
        (403, FORBIDDEN + "no PriorityClass with name high was found", Problem.DENIED),
        (400, 'admission webhook "a" does not support dry run', Problem.UNAVAILABLE),
        (403, FORBIDDEN + "status unknown for quota: compute", Problem.UNAVAILABLE),
        (429, "too many requests", Problem.UNAVAILABLE),
        (403, FORBIDDEN + 'User "ci" cannot create resource "pods"', Problem.NO_RIGHTS),
        (403, 'user "ci" is attempting to grant RBAC permissions not currently held', Problem.NO_RIGHTS),
        (403, FORBIDDEN + "failed quota: compute: must specify limits.cpu", Problem.QUOTA_NEEDS_FIELDS),
        (403, FORBIDDEN + "maximum cpu usage per Container is 1, but limit is 2", Problem.LIMIT_RANGE),
        (403, FORBIDDEN + 'violates PodSecurity "baseline:latest": host namespaces', Problem.POD_SECURITY),
    ],
)
def test_status_and_message_give_the_problem(status, message, problem):
    reply = refusal(status, message)
    assert (reply.problem, reply.message) == (problem, message)


def test_answers_without_a_refusal():
    assert as_reply(Response(201, {"kind": "Pod"}))[:2] == ({"kind": "Pod"}, None)
    assert as_reply(Response(300, {})).problem is Problem.UNAVAILABLE
    assert as_reply(Response(403, {})).problem is Problem.UNAVAILABLE
    assert as_reply(Response(404, {})).problem is Problem.NOT_FOUND
    assert refusal(409, "exists", reason="AlreadyExists").problem is Problem.EXISTS


def test_exceeded_quota_names_the_requested_amounts():
    reply = refusal(403, FORBIDDEN + "exceeded quota: compute, requested: cpu=2,limits.memory=1Gi, used: cpu=1")
    assert (reply.problem, reply.quota) == (Problem.QUOTA_EXCEEDED, "compute")
    assert reply.requested == {"cpu": "2", "limits.memory": "1Gi"}


@pytest.mark.parametrize("value", ['{"env":"secret"}', r'"{\"data\":\"secret\"}"', "core.Template{Env: secret}"])
def test_message_omits_a_quoted_object(value):
    causes = [{"field": "spec", "message": f"Invalid value: {value}: field is immutable"}]
    causes.append({"field": "name", "message": 'Invalid value: "A_": not a name'})
    message = refusal(422, value, details={"causes": causes}).message
    assert message == 'spec: Invalid value: field is immutable; name: Invalid value: "A_": not a name'


def test_long_message_is_cut_to_one_line():
    assert refusal(403, "a\n" * 300).message == "a " * 200 + " ..."
