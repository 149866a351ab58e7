"""Load the server's address and the credentials with the official client, without exposing them in messages."""

from __future__ import annotations

import ipaddress
import logging
import os
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from k8slab.errors import InputError
from k8slab.extras import require
from k8slab.files.inputs import record_input


def load_configuration(kubeconfig: str | os.PathLike[str] | None, context: str | None) -> Any:
    """Return the client's `Configuration`. Without a path, search as kubectl does, and then use a pod's account."""
    require("kubernetes", "kubernetes", "Connecting to a cluster")
    from kubernetes import client, config

    logging.getLogger().addFilter(_hide_plugin_output)
    configuration = client.Configuration(host="")  # the default host would hide a missing server address
    paths = _paths(kubeconfig, context)
    try:
        if paths:
            config.load_kube_config(paths, _choose_context(paths, context), configuration, persist_config=False)
        else:
            config.load_incluster_config(configuration)
    except InputError:
        raise
    except Exception as error:
        # The client's messages quote the entries of the file, tokens included.
        raise InputError(
            f"{paths or 'the service account'}: {_describe(error)}. Check it with `kubectl config view`."
        ) from None
    check_transport(configuration.host, configuration.verify_ssl, paths)
    return configuration


def check_transport(server: str, verifies_tls: bool, origin: str) -> None:
    """Reject a server whose identity would not be verified. Plain HTTP is allowed on loopback, for kubectl proxy."""
    address = urlsplit(server)
    if address.scheme not in ("http", "https") or not address.hostname or address.username:
        raise InputError(f"{origin}: the cluster has no valid server address; expected https://HOST:PORT")
    if not verifies_tls:
        raise InputError(
            f"{origin}: insecure-skip-tls-verify is set, but k8slab always verifies the server's certificate. "
            "Replace it with certificate-authority or certificate-authority-data."
        )
    if address.scheme == "http" and not _is_loopback(address.hostname):
        raise InputError(f"{origin}: the server {server} does not use TLS. Use its https:// address.")


def _paths(kubeconfig: str | os.PathLike[str] | None, context: str | None) -> str:
    """Return the existing kubeconfig files as a search path, or "" to use the service account of this pod."""
    if kubeconfig is not None:
        candidates = [os.fspath(kubeconfig)]
    else:
        candidates = (os.environ.get("KUBECONFIG") or "~/.kube/config").split(os.pathsep)
    found = [path for path in map(os.path.expanduser, candidates) if path and Path(path).exists()]
    is_explicit = kubeconfig is not None or context or os.environ.get("KUBECONFIG")
    if not found and (is_explicit or "KUBERNETES_SERVICE_HOST" not in os.environ):
        raise InputError(f"there is no kubeconfig at {' or '.join(map(repr, candidates))}. Name one with --kubeconfig.")
    for path in found:
        record_input(path)
    return os.pathsep.join(found)


def _choose_context(paths: str, context: str | None) -> str:
    """Return the context that kubectl would use, and reject one that the client would not apply faithfully."""
    from kubernetes.config.kube_config import KubeConfigMerger

    if not all(map(os.path.isfile, paths.split(os.pathsep))):
        raise InputError(f"{paths}: the kubeconfig is not a regular file")
    merger = KubeConfigMerger(paths)
    contexts, users = ({item["name"]: item.value for item in merger.config.value[key]} for key in ("contexts", "users"))
    # For kubectl, the first file that names a context wins. For the client, the last would.
    current = (content.get("current-context") for content in merger.config_files.values())
    chosen = context or next(filter(None, current), "")
    if chosen not in contexts:
        problem = f"there is no context {context!r}" if context else "current-context is not set to a context"
        raise InputError(f"{paths}: {problem}. Choose one with --context: {', '.join(contexts) or 'it has none'}.")
    user = users.get(contexts[chosen]["context"].get("user"), {}).get("user") or {}
    if user.get("as") or user.get("as-groups"):
        raise InputError(f"{paths}: impersonation (`as`) is not supported. Use that account's own credentials.")
    return chosen


def _describe(error: Exception) -> str:
    if isinstance(error, OSError):
        return f"cannot read it: {error.strerror}"
    if (mark := getattr(error, "problem_mark", None)) is not None:
        return f"not valid YAML (at line {mark.line + 1})"
    if str(error).startswith("File does not exist: "):
        return f"it names a missing file, {str(error).partition(': ')[2]}"
    return "not a complete kubeconfig with a cluster, a user and a context"


def _hide_plugin_output(record: logging.LogRecord) -> bool:
    """Replace the client's log message about a failed credential plugin, which can quote credentials."""
    if record.module == "kube_config":
        record.msg, record.args = "The kubeconfig's credential plugin failed. Run `kubectl version` to see why.", ()
    return True


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
