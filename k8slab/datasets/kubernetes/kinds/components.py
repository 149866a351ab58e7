"""Recognize cluster-autoscaler and the descheduler among workloads, and read their command lines.

The functions take objects as they were parsed, and treat a malformed part as absent.
"""

import json
import re
import shlex
from collections.abc import Mapping
from typing import Any, Final

from k8slab.domain.node_autoscaling.cluster_autoscaler.flags import Flags, parse_flags
from k8slab.domain.ports.object_store import Body

AUTOSCALER: Final = "cluster-autoscaler"
DESCHEDULER: Final = "descheduler"
# The kinds whose pods can be such a component.
COMPONENT_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet", "Job", "Pod")
STATUS_CONFIG_MAP: Final = "cluster-autoscaler-status"
PRIORITY_CONFIG_MAP: Final = "cluster-autoscaler-priority-expander"
DEFAULT_NAMESPACE: Final = "kube-system"
# Pruning drops commands, and leaves the autoscaler's flags in this annotation, as a JSON list.
FLAGS_ANNOTATION: Final = "k8slab.io/autoscaler-flags"
# An annotation on the List of a snapshot: the ConfigMaps, as NAMESPACE/NAME, that RBAC did not allow k8slab to get.
FORBIDDEN_CONFIG_MAPS: Final = "k8slab.io/forbidden-config-maps"

# dict comes first because isinstance is much faster for dict than for Mapping, and each pod of a dump is examined.
_OBJECT: Final = (dict, Mapping)
_SHELLS: Final = ("sh", "bash", "ash")
_ARCHITECTURES: Final = ("", "-amd64", "-arm64", "-s390x")
# A reference to a variable: $NAME, $(NAME) or ${NAME}.
_VARIABLE: Final = re.compile(r"\$[({]?(\w+)[)}]?")


def find_container(body: Body, program: str) -> Body | None:
    """Return the container of a pod or a controller that runs a program, judging by its image or its command."""
    for container in _objects(_pod_spec(body).get("containers")):
        image = str(container.get("image"))
        command = container.get("command")
        if program in image:
            # An image is REGISTRY/NAME:TAG@DIGEST.
            name = image.rpartition("/")[2].partition("@")[0].partition(":")[0]
            names = tuple(program + suffix for suffix in _ARCHITECTURES)
            if name in names or (name.endswith(names) and _confirms(body, container, program)):
                return container
        if type(command) is list and command and str(command[0]).rpartition("/")[2] == program:
            return container
    return None


def _confirms(body: Body, container: Body, program: str) -> bool:
    """Return whether more than the image points to a program. RKE2's "hardened-cluster-autoscaler" scales CoreDNS."""
    if container.get("args") and not container.get("command"):
        return True  # The image chooses the program.
    is_named = any(program in str(container.get(key)) for key in ("name", "command", "args"))
    return is_named or FLAGS_ANNOTATION in _inside(body, "metadata", "annotations")


def autoscaler_flags(body: Body) -> Flags | None:
    """Return the flags of a workload that runs cluster-autoscaler.

    Return None for any other workload, or if the command was dropped and FLAGS_ANNOTATION does not record the flags.
    """
    container = find_container(body, AUTOSCALER)
    if container is not None and (container.get("command") or container.get("args")):
        return parse_flags(_arguments(container, AUTOSCALER))
    recorded = _inside(body, "metadata", "annotations").get(FLAGS_ANNOTATION)
    try:
        words = json.loads(recorded) if isinstance(recorded, str) else None
    except ValueError:
        return None
    return parse_flags([*map(str, words)]) if type(words) is list else None


def autoscaler_config_maps(flags: Flags) -> tuple[str, str]:
    """Return NAMESPACE/NAME of the status ConfigMap and of the priority expander's ConfigMap."""
    namespace = flags.last("namespace", DEFAULT_NAMESPACE)
    status = flags.last("status-config-map-name", STATUS_CONFIG_MAP)
    return f"{namespace}/{status}", f"{namespace}/{PRIORITY_CONFIG_MAP}"


def descheduler_config_map(body: Body) -> str | None:
    """Return NAMESPACE/NAME of the ConfigMap from which a workload's descheduler mounts its policy file."""
    container = find_container(body, DESCHEDULER)
    if container is None:
        return None
    path = re.search(r"--policy-config-file[= ](\S+)", " ".join(_arguments(container, DESCHEDULER)))
    if path is None:
        return None
    mounts = _objects(container.get("volumeMounts"))
    names = [mount.get("name") for mount in mounts if _is_within(path[1], str(mount.get("mountPath")))]
    for volume in _objects(_pod_spec(body).get("volumes")):
        if volume.get("name") in names and (name := _inside(volume, "configMap").get("name")):
            return f"{_inside(body, 'metadata').get('namespace') or 'default'}/{name}"
    return None


def _is_within(path: str, mount_path: str) -> bool:
    """Return whether a path is the mount path itself, or lies below it."""
    folder = mount_path.rstrip("/")
    return path == folder or path.startswith(f"{folder}/")


def _arguments(container: Body, program: str) -> list[str]:
    """Return the words after the program. A variable is replaced by its value if the container's `env` has one."""
    command = _list(container.get("command"))
    args = _list(container.get("args"))
    words = [str(word) for word in (*command, *args)]
    # A shell has its script as the last word. Any other command is cut after the program, or else after its first word.
    # Without a command, the image starts the program, and all words are its arguments.
    if command and words[0].rpartition("/")[2] in _SHELLS:
        words = _program_in_script(words[-1], program)
    elif command:
        starts = (index for index, word in enumerate(words) if word.rpartition("/")[2] == program)
        words = words[next(starts, 0) + 1 :]
    values = {
        str(entry.get("name")): str(entry["value"]) for entry in _objects(container.get("env")) if "value" in entry
    }
    return [_VARIABLE.sub(lambda match: values.get(match[1], match[0]), word) for word in words]


def _program_in_script(script: str, program: str) -> list[str]:
    """Return the arguments of a program in a shell script, up to the next operator or the end of the line."""
    call = re.search(rf"(?:^|[\s/]){program}[ \t]([^;&|>\n]*)", script.replace("\\\n", " "))
    try:
        return shlex.split(call[1]) if call else []
    except ValueError:  # An unclosed quote or escape.
        return call[1].split() if call else []


def _pod_spec(body: Body) -> Body:
    spec = _inside(body, "spec")
    return _inside(spec, "template", "spec") if "template" in spec else spec


def _inside(body: Body, *keys: str) -> Body:
    for key in keys:
        body = child if isinstance(child := body.get(key), _OBJECT) else {}
    return body


def _list(value: Any) -> list[Any]:
    return value if type(value) is list else []


def _objects(value: Any) -> list[Body]:
    return [item for item in value if isinstance(item, _OBJECT)] if type(value) is list else []
