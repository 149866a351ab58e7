"""The latest Pod Security Standards, which the API server enforces in namespaces that have a label for it.

A dump does not show the exemptions from a standard, so none apply.
"""

from collections.abc import Iterator
from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.pods import host_ports
from k8slab.datasets.kubernetes.requests import all_containers

ENFORCE_LABEL: Final = "pod-security.kubernetes.io/enforce"

_BASELINE_CAPABILITIES: Final = frozenset({
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "SETFCAP",
    "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
})  # fmt: skip
_SAFE_SYSCTLS: Final = frozenset({
    "kernel.shm_rmid_forced", "net.ipv4.ip_local_port_range", "net.ipv4.tcp_syncookies", "net.ipv4.ping_group_range",
    "net.ipv4.ip_unprivileged_port_start", "net.ipv4.ip_local_reserved_ports", "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_fin_timeout", "net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes", "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_wmem",
})  # fmt: skip
_SELINUX_TYPES: Final = ("", "container_t", "container_init_t", "container_kvm_t", "container_engine_t")
_RESTRICTED_VOLUMES: Final = frozenset(
    {
        "configMap",
        "csi",
        "downwardAPI",
        "emptyDir",
        "ephemeral",
        "image",
        "persistentVolumeClaim",
        "projected",
        "secret",
    }
)
_CONFINED: Final = ("RuntimeDefault", "Localhost")
_APPARMOR_ANNOTATION: Final = "container.apparmor.security.beta.kubernetes.io/"


def unsafe_sysctls(context: Fields) -> set[str]:
    """Return the sysctls of a pod's security context that a kubelet does not allow by default."""
    return {entry.text("name") for entry in context.items("sysctls")} - _SAFE_SYSCTLS


def violations(pod: ApiObject, level: str, *, is_pruned: bool = False) -> list[str]:
    """Return the fields of a pod that a level forbids.

    is_pruned : the pod has lost its security contexts, as in a snapshot, so required settings are not checked
    """
    if level == "privileged":
        return []
    found = list(_baseline_violations(pod))
    if level != "baseline":  # The API server treats an invalid level as restricted.
        found += _restricted_volumes(pod)
        if not is_pruned:
            found += _restricted_violations(pod)
    return list(dict.fromkeys(found))


def _baseline_violations(pod: ApiObject) -> Iterator[str]:
    yield from (key for key in ("hostNetwork", "hostPID", "hostIPC") if pod.spec.flag(key))
    if any(volume.get("hostPath") is not None for volume in pod.spec.items("volumes")):
        yield "hostPath"
    init_ports = [port for container in pod.spec.items("initContainers") for port in container.items("ports")]
    if list(host_ports(pod)) or any(port.get("hostPort") for port in init_ports):
        yield "hostPort"
    for key, value in pod.metadata.inside("annotations").content.items():
        is_confined = value in ("", "runtime/default") or str(value).startswith("localhost/")
        if str(key).startswith(_APPARMOR_ANNOTATION) and not is_confined:
            yield "appArmorProfile"
    for owner in (pod.spec, *all_containers(pod.spec)):
        yield from _unconfined_settings(owner.inside("securityContext"))
    if any(_calls_other_host(container) for container in all_containers(pod.spec)):
        yield "the host of a probe or hook"


def _unconfined_settings(context: Fields) -> Iterator[str]:
    if context.flag("privileged"):
        yield "privileged"
    if context.inside("windowsOptions").flag("hostProcess"):
        yield "hostProcess"
    if not _BASELINE_CAPABILITIES.issuperset(context.inside("capabilities").texts("add")):
        yield "capabilities.add"
    if context.text("procMount") not in ("", "Default"):
        yield "procMount"
    if unsafe_sysctls(context):
        yield "sysctls"
    selinux = context.inside("seLinuxOptions")
    if selinux.text("type") not in _SELINUX_TYPES or selinux.text("user") or selinux.text("role"):
        yield "seLinuxOptions"
    for key in ("seccompProfile", "appArmorProfile"):
        if context.inside(key).text("type") not in ("", *_CONFINED):
            yield key


def _calls_other_host(container: Fields) -> bool:
    probes = [container.inside(key) for key in ("livenessProbe", "readinessProbe", "startupProbe")]
    hooks = [container.inside("lifecycle", key) for key in ("postStart", "preStop")]
    return any(handler.inside(key).text("host") for handler in (*probes, *hooks) for key in ("httpGet", "tcpSocket"))


def _restricted_volumes(pod: ApiObject) -> Iterator[str]:
    for volume in pod.spec.items("volumes"):
        yield from (key for key in volume.content if key != "name" and key not in _RESTRICTED_VOLUMES)


def _restricted_violations(pod: ApiObject) -> Iterator[str]:
    shared = pod.spec.inside("securityContext")
    # Windows has no capabilities, privilege escalation or seccomp.
    is_linux = pod.spec.inside("os").text("name") != "windows"
    for container in all_containers(pod.spec):
        own = container.inside("securityContext")
        non_root = {
            context.flag("runAsNonRoot") for context in (shared, own) if context.get("runAsNonRoot") is not None
        }
        if non_root != {True}:
            yield "runAsNonRoot"
        if 0 in (shared.get("runAsUser"), own.get("runAsUser")):
            yield "runAsUser"
        if not is_linux:
            continue
        if own.get("allowPrivilegeEscalation") is not False:
            yield "allowPrivilegeEscalation"
        if "ALL" not in own.inside("capabilities").texts("drop"):
            yield "capabilities.drop"
        if set(own.inside("capabilities").texts("add")) - {"NET_BIND_SERVICE"}:
            yield "capabilities.add"
        if not (own.inside("seccompProfile").text("type") or shared.inside("seccompProfile").text("type")):
            yield "seccompProfile"
