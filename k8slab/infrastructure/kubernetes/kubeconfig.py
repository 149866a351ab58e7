"""Load the server's address and the credentials with the official client, without exposing them in messages."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from copy import deepcopy
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

lazy import yaml
lazy from kubernetes import client, config
lazy from kubernetes.client import Configuration
lazy from kubernetes.config.kube_config import ConfigNode, KubeConfigLoader

from k8slab.domain.cluster.columns import NEVER
from k8slab.errors import InputError
from k8slab.extras import require
from k8slab.files.inputs import record_input
from k8slab.files.text import decode
from k8slab.infrastructure.addresses import is_loopback
from k8slab.infrastructure.kubernetes.exec_plugin import has_own_credentials, run_plugin
from k8slab.infrastructure.kubernetes.oidc import stored_credentials
from k8slab.infrastructure.kubernetes.transport import choose_proxy

_INCOMPLETE: Final = "not a complete kubeconfig with a cluster, a user and a context"


class Login(NamedTuple):
    """The client's `Configuration`, when its credentials expire, and a function that gets new ones."""

    configuration: Any
    expires_ns: int
    renew: Callable[[], Login]


def load_configuration(kubeconfig: str | os.PathLike[str] | None, context: str | None) -> Login:
    """Read the server and the credentials. Without a path, search as kubectl does, and then use a pod's account."""
    require("kubernetes", "kubernetes", "Connecting to a cluster")
    if paths := _paths(kubeconfig, context):
        with _reading(paths):
            merged = _merged(paths)
            return _log_in(merged, _choose_context(merged, paths, context), paths)
    configuration = client.Configuration(host="")
    with _reading("the service account"):
        config.load_incluster_config(configuration)
    configuration.proxy = choose_proxy(configuration, "", "")
    return Login(configuration, NEVER, partial(load_configuration, None, None))


def _log_in(merged: Any, context: str, paths: str) -> Login:
    """Apply a context. The client is given the result of a plugin, which it would run for every request near expiry."""
    with _reading(paths):
        config, expires_ns = deepcopy(merged), NEVER
        renew = partial(_log_in, merged, context, paths)
        names = config["contexts"].get_with_name(context)["context"]
        cluster = config["clusters"].get_with_name(names["cluster"])["cluster"]
        check_transport(cluster.safe_get("server") or "", not cluster.safe_get("insecure-skip-tls-verify"), paths)
        entry = config["users"].get_with_name(names.safe_get("user"), safe=True)
        if entry is not None and (user := entry["user"]).safe_get("exec"):
            if not has_own_credentials(user.value):
                credentials, expires_ns = run_plugin(user["exec"], cluster)
                user.value.update(credentials)
            del user.value["exec"]
        if entry is not None:
            _prefer_token_file(entry["user"])
            fields = entry["user"].value
            if (fields.get("auth-provider") or {}).get("name") == "oidc":
                provider = fields.pop("auth-provider")
                if not fields.get("token"):  # As for kubectl, a plain token takes precedence.
                    credentials, expires_ns = stored_credentials(provider, context, paths)
                    fields.update(credentials)
                    renew = partial(_read_again, context, paths, cluster["server"])
        configuration = Configuration(host="")
        KubeConfigLoader(config, context, config_base_path=None).load_and_set(configuration)
        configuration.proxy = choose_proxy(configuration, cluster.safe_get("proxy-url") or "", paths)
    # The client's hook would restore its own choice of proxy.
    configuration.refresh_api_key_hook = None
    return Login(configuration, expires_ns, renew)


def _read_again(context: str, paths: str, server: str) -> Login:
    """Return the login that kubectl may have stored meanwhile, unless it is meant for another server."""
    with _reading(paths):
        merged = _merged(paths)
        login = _log_in(merged, _choose_context(merged, paths, context), paths)
    if login.configuration.host.rstrip("/") != server.rstrip("/"):
        raise InputError(f"{paths}: the context {context!r} now names another server. Connect again.")
    return login


def _prefer_token_file(user: Any) -> None:
    """Let `tokenFile` replace `token`, unless it is empty or unreadable. The Python client would prefer `token`."""
    if name := user.safe_get("tokenFile"):
        file = Path(user.path).parent / name
        with suppress(OSError):
            if token := decode(file.read_bytes(), str(file)).strip():
                user.value["token"] = token


@contextmanager
def _reading(origin: str) -> Iterator[None]:
    try:
        yield
    except InputError:
        raise
    except Exception as error:
        # The client's messages quote the entries of the file, tokens included.
        raise InputError(f"{origin}: {_describe(error)}. Check it with `kubectl config view`.") from None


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
    if address.scheme == "http" and not is_loopback(address.hostname):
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


def _merged(paths: str) -> Any:
    """Merge the files as kubectl does: the first to set a name or the current context wins.

    The client's own merger reads them in the locale's encoding, rejects empty ones, and takes the last context.
    """
    entries: dict[str, dict[str, Any]] = {"clusters": {}, "contexts": {}, "users": {}}
    current = ""
    for path in paths.split(os.pathsep):
        if not os.path.isfile(path):
            raise InputError(f"{paths}: the kubeconfig is not a regular file")
        content = yaml.safe_load(decode(Path(path).read_bytes(), path)) or {}
        current = current or content.get("current-context") or ""
        for key, by_name in entries.items():
            for entry in content.get(key) or ():
                by_name.setdefault(entry["name"], ConfigNode(key, entry, path))
    if not any(entries.values()):
        raise InputError(f"{paths}: {_INCOMPLETE}. Check it with `kubectl config view`.")
    lists = {key: list(by_name.values()) for key, by_name in entries.items()}
    return ConfigNode(paths, {**lists, "current-context": current})


def _choose_context(merged: Any, paths: str, context: str | None) -> str:
    """Return the context that kubectl would use, and reject one that the client would not apply faithfully."""
    contexts, users = ({item["name"]: item.value for item in merged.value[key]} for key in ("contexts", "users"))
    chosen: str = context or merged.value["current-context"]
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
    return _INCOMPLETE
