"""Use the ID token of a kubeconfig's OIDC login, and never refresh it.

Many providers accept a refresh token only once, so whoever uses it must store the next one. That is left to kubectl.
The official client would also contact the provider without verifying its certificate, so it never sees the login.
"""

import base64
import json
from collections.abc import Mapping
from typing import Any

from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.infrastructure.clocks import WallClock
from k8slab.infrastructure.kubernetes.exec_plugin import Credentials


def stored_credentials(provider: Mapping[str, Any], context: str, origin: str) -> Credentials:
    """Return the ID token in an `auth-provider` entry. Raises InputError if it is missing, damaged or expired."""
    login = f"{origin}: the OIDC login of the context {context!r}"
    remedy = "Run `kubectl version` with this context, which renews it, and try again."
    token = (provider.get("config") or {}).get("id-token")
    if not token:
        raise InputError(f"{login} has no id-token. {remedy}")
    try:
        expires_ns = _expiry_ns(token)
    except ValueError, TypeError, AttributeError, OverflowError:  # Their messages can quote the token.
        raise InputError(
            f"{login} has a damaged id-token. Log in again, and check it with `kubectl version`."
        ) from None
    if expires_ns <= WallClock().now():
        raise InputError(f"{login} has expired. {remedy}")
    return Credentials({"token": token}, expires_ns)


def _expiry_ns(token: str) -> int:
    """Return the claim "exp" of a JSON Web Token. Only the server verifies the signature."""
    _header, payload, _signature = token.split(".")
    claims = json.loads(base64.urlsafe_b64decode(payload + "=" * (-len(payload) % 4)))
    expiry_s = claims.get("exp")
    return NEVER if expiry_s is None else min(int(expiry_s) * SECOND_NS, NEVER)
