"""Run the credential plugin of a kubeconfig as kubectl does.

The official client differs: it hides the plugin's prompts unless stdout is a terminal, runs it in the kubeconfig's
folder, ignores `interactiveMode`, and passes on the cluster's entry as it is written.
"""

import base64
import json
import os
import shutil
import subprocess
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import to_ns
from k8slab.errors import InputError

_STDIN: Final = 0
_CLUSTER_FIELDS: Final = ("server", "tls-server-name", "certificate-authority-data", "proxy-url", "disable-compression")
_CONFIG_EXTENSION: Final = "client.authentication.k8s.io/exec"


class Credentials(NamedTuple):
    """The answer of a plugin, as fields of a kubeconfig's user."""

    fields: dict[str, str]
    expires_ns: int


def has_own_credentials(user: Mapping[str, Any]) -> bool:
    """Return whether a user has credentials that take precedence over its plugin, which then does not run."""
    has_certificate = user.get("client-certificate") or user.get("client-certificate-data")
    has_key = user.get("client-key") or user.get("client-key-data")
    return bool(user.get("token") or user.get("tokenFile") or user.get("username") or (has_certificate and has_key))


def run_plugin(plugin: Any, cluster: Any) -> Credentials:
    """Run a plugin in the current folder, with this process's stderr. The arguments are the client's `ConfigNode`s."""
    settings = plugin.value
    name = f"{plugin.path}: the credential plugin {settings['command']}"
    spec: dict[str, Any] = {"interactive": _is_interactive(settings.get("interactiveMode"), name)}
    if settings.get("provideClusterInfo"):
        spec["cluster"] = _cluster_info(cluster)
    request = {"apiVersion": settings["apiVersion"], "kind": "ExecCredential", "spec": spec}
    variables = {item["name"]: item["value"] for item in settings.get("env") or ()}
    try:
        process = subprocess.run(
            [_program(settings["command"], plugin.path), *(settings.get("args") or ())],
            stdin=None if spec["interactive"] else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            env={**os.environ, **variables, "KUBERNETES_EXEC_INFO": json.dumps(request)},
            check=False,
        )
    except OSError as error:
        hint = " ".join(str(settings.get("installHint") or "Install it, or correct its path.").split())
        raise InputError(f"{name} cannot be run: {error.strerror}. {hint}") from None
    remedy = "Log in again, or run `kubectl version` to see why."
    if process.returncode:
        raise InputError(f"{name} failed with status {process.returncode}. {remedy}")
    try:
        return _read_answer(json.loads(process.stdout), settings["apiVersion"])
    except ValueError, KeyError, TypeError, AttributeError:  # Their messages can quote credentials.
        raise InputError(f"{name} returned no valid credentials. {remedy}") from None


def _is_interactive(mode: str | None, name: str) -> bool:
    """Return whether the plugin gets stdin."""
    if mode not in (None, "Never", "IfAvailable", "Always"):
        raise InputError(f"{name} has the interactiveMode {mode!r}; expected Never, IfAvailable or Always")
    if mode == "Always" and not os.isatty(_STDIN):
        raise InputError(f"{name} has the interactiveMode Always, but stdin is not a terminal. Run it in one.")
    return mode != "Never" and os.isatty(_STDIN)


def _program(command: str, kubeconfig: str) -> str:
    """Find a bare name on PATH. Any other relative path starts at the kubeconfig's folder."""
    if os.path.dirname(command):
        return str(Path(kubeconfig).absolute().parent / command)
    return shutil.which(command) or command  # On Windows, this also finds scripts such as az.cmd.


def _cluster_info(cluster: Any) -> dict[str, Any]:
    entry = cluster.value
    info = {name: entry[name] for name in _CLUSTER_FIELDS if entry.get(name)}
    if entry.get("certificate-authority") and "certificate-authority-data" not in info:
        authority = Path(cluster.path).parent / entry["certificate-authority"]
        info["certificate-authority-data"] = base64.b64encode(authority.read_bytes()).decode()
    extensions = {item["name"]: item.get("extension") for item in entry.get("extensions") or ()}
    return {**info, "config": extensions.get(_CONFIG_EXTENSION)}


def _read_answer(answer: Any, api_version: str) -> Credentials:
    if answer["apiVersion"] != api_version or answer["kind"] != "ExecCredential":
        raise ValueError("not the kind that was requested")
    status = answer["status"]
    fields = {"token": status["token"]} if status.get("token") else {}
    if status.get("clientCertificateData") or status.get("clientKeyData") or not fields:
        for part in "Certificate", "Key":
            fields[f"client-{part.lower()}-data"] = base64.b64encode(status[f"client{part}Data"].encode()).decode()
    expiry = status.get("expirationTimestamp")
    return Credentials(fields, min(to_ns(datetime.fromisoformat(expiry)), NEVER) if expiry else NEVER)
