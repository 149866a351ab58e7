"""Each rule of the Pod Security Standards alone."""

import pytest

from k8slab.operations.what_if.checks.pod_security import violations
from tests.support.kubernetes.parsed import api_object

HARDENED = {
    "runAsNonRoot": True,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}
APPARMOR = "container.apparmor.security.beta.kubernetes.io/c"


def pod(context=None, **spec):
    return api_object("Pod", **{"containers": [{"name": "c", "securityContext": context}], **spec})


@pytest.mark.parametrize(
    ("made", "field"),
    [
        (pod(hostPID=True), "hostPID"),
        (pod(volumes=[{"emptyDir": {}}, {"hostPath": {}}]), "hostPath"),
        (pod(containers=[{"ports": [{"hostPort": 80}]}]), "hostPort"),
        (pod(initContainers=[{"ports": [{"containerPort": 1}, {"hostPort": 80}]}]), "hostPort"),
        (pod(metadata={"annotations": {APPARMOR: "unconfined"}}), "appArmorProfile"),
        (pod(metadata={"annotations": {APPARMOR: "runtime/default", APPARMOR + "2": "localhost/a", "b": "c"}}), None),
        (pod(containers=[{}, {"lifecycle": {"preStop": {"httpGet": {"host": "h"}}}}]), "the host of a probe or hook"),
        (pod({"privileged": True}), "privileged"),
        (pod({"windowsOptions": {"hostProcess": True}}), "hostProcess"),
        (pod({"capabilities": {"add": ["CHOWN", "NET_ADMIN"]}}), "capabilities.add"),
        (pod({"procMount": "Unmasked"}), "procMount"),
        (pod(securityContext={"sysctls": [{"name": "kernel.msgmax"}]}), "sysctls"),
        (pod(securityContext={"sysctls": [{"name": "net.ipv4.tcp_rmem"}]}), None),
        *((pod({"seLinuxOptions": {key: "x"}}), "seLinuxOptions") for key in ("type", "user", "role")),
        (pod({"seccompProfile": {"type": "Unconfined"}}), "seccompProfile"),
    ],
)
def test_baseline_forbids_one_field(made, field):
    assert violations(made, "baseline") == ([field] if field else [])
    assert violations(made, "privileged") == []


@pytest.mark.parametrize(
    ("own", "spec", "field"),
    [
        ({}, {"volumes": [{"name": "v", "secret": {}}]}, None),
        ({}, {"volumes": [{"name": "v", "nfs": {}}]}, "nfs"),
        ({"runAsNonRoot": None}, {}, "runAsNonRoot"),
        ({}, {"securityContext": {"runAsNonRoot": False}}, "runAsNonRoot"),
        ({"runAsUser": 0}, {}, "runAsUser"),
        ({"allowPrivilegeEscalation": None}, {}, "allowPrivilegeEscalation"),
        ({"capabilities": {}}, {}, "capabilities.drop"),
        ({"capabilities": {}}, {"os": {"name": "windows"}}, None),
        ({"capabilities": {"drop": ["ALL"], "add": ["CHOWN"]}}, {}, "capabilities.add"),
        ({"seccompProfile": None}, {}, "seccompProfile"),
        ({"seccompProfile": None}, {"securityContext": {"seccompProfile": {"type": "Localhost"}}}, None),
    ],
)
def test_restricted_forbids_one_field(own, spec, field):
    assert violations(pod(HARDENED | own, **spec), "restricted") == ([field] if field else [])
