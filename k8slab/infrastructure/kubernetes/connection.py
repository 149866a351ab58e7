"""Send requests to an API server, and translate every failure into a `StoreError` without credentials."""

import json
import os
import re
import ssl
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http.client import HTTPException
from time import monotonic
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

lazy from urllib3 import Timeout
lazy from urllib3.exceptions import HTTPError, ProxyError, ReadTimeoutError

from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports.object_store import (
    AccessDenied,
    Body,
    StoreError,
    StoreUnavailable,
    Unauthenticated,
    UnknownKind,
    VersionConflict,
    VersionExpired,
)
from k8slab.errors import InputError
from k8slab.infrastructure.clocks import WallClock
from k8slab.infrastructure.kubernetes.kubeconfig import Login, load_configuration
from k8slab.infrastructure.kubernetes.transport import connection_pool, proxy_name

_CONNECT_TIMEOUT_S: Final = 10.0
_RELOAD_INTERVAL_S: Final = 10.0
_RENEWAL_PAUSE_NS: Final = 2 * SECOND_NS
_MAX_RETRY_AFTER_S: Final = 60
_MAX_MESSAGE_CHARS: Final = 500
_STRATEGIC_PATCH: Final = "application/strategic-merge-patch+json"
_MERGE_PATCH: Final = "application/merge-patch+json"


class Response(NamedTuple):
    """An HTTP status and the decoded body, which is empty if an error has no JSON."""

    status: int
    body: dict[str, Any]


class Connection:
    """A connection pool with the credentials from the official client. It is safe for several threads.

    Bodies stay plain JSON, because the client's model classes cost far more than the requests themselves.

    Credentials are replaced in two ways: `_credentials` renews them when they expire, and `_reload` reads the
    kubeconfig again after the server has rejected them. Both hold `_lock` and pass the new login to `_use`.
    """

    def __init__(self, kubeconfig: str | os.PathLike[str] | None, context: str | None) -> None:
        self._kubeconfig = kubeconfig
        self._context = context
        self._lock = threading.Lock()
        # The open responses of `stream`, so that `close` can end them from another thread.
        self._streams: set[Any] = set()
        self._clock = WallClock()
        # Why the last renewal failed, or "". While it is set, every request fails with it.
        self._renewal_error = ""
        login = load_configuration(kubeconfig, context)
        self.server: str = login.configuration.host
        self._use(login)

    def request(
        self, method: str, path: str, timeout_s: float, *, query: Mapping[str, Any] | None = None, body: Any = None
    ) -> dict[str, Any]:
        """Send a request and return the decoded answer. PATCH is a strategic merge patch."""
        with self._translating():
            response = self._open(method, path, timeout_s, query, body)
            try:
                return _decode(response.data)
            finally:
                response.release_conn()

    def exchange(
        self, method: str, path: str, timeout_s: float, *, query: Mapping[str, Any] | None = None, body: Any = None
    ) -> Response:
        """Like `request`, but return any error status other than 401. PATCH is a JSON merge patch, as for any kind."""
        with self._translating():
            response = self._send(method, path, timeout_s, query, body, _MERGE_PATCH)
            if response.status == 401:
                raise self.error_for(response.status, _error_body(response))
            if response.status >= 300:
                return Response(response.status, _error_body(response))
            try:
                return Response(response.status, _decode(response.data))
            finally:
                response.release_conn()

    def stream(self, path: str, timeout_s: float, query: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
        """Yield the JSON lines of an answer as they arrive. Silence for `timeout_s` is a failure."""
        with self._translating():
            response = self._open("GET", path, timeout_s, query, None)
            self._streams.add(response)
            try:
                rest = b""
                # `rest` is the start of a line whose end has not arrived yet.
                while chunk := response.read1(2**16):
                    *lines, rest = (rest + chunk).split(b"\n")
                    yield from map(_decode, filter(bytes.strip, lines))
                if rest.strip():
                    yield _decode(rest)
            finally:
                self._streams.discard(response)
                response.close()  # This keeps the connection only if the answer was read to its end.
                response.release_conn()

    def close(self) -> None:
        """End all streams and close the idle connections."""
        for response in list(self._streams):
            with suppress(OSError, ValueError, RuntimeError):  # it has just ended
                response.shutdown()
        for key in self._pool.pools.keys():  # noqa: SIM118 (the container forbids iteration)
            self._pool.pools[key].close()
        self._pool.clear()

    def error_for(self, status: int, answer: Body, retry_after: str = "") -> StoreError:
        """Return the error for an HTTP status and the Status object that came with it."""
        message = self.without_credentials(str(answer.get("message") or "no details"))[:_MAX_MESSAGE_CHARS]
        text = f"{self.server} answered {status}: {message}"
        if status == 401:
            return Unauthenticated(f"{self.server} rejected the credentials (401). Log in again or renew the token.")
        if status == 410 or message.startswith(("Too large resource version", "Timeout: Too large resource version")):
            return VersionExpired(text)
        if status in (408, 429) or status >= 500:
            error = StoreUnavailable(text)
            error.retry_after_s = min(int(retry_after), _MAX_RETRY_AFTER_S) if retry_after.isdecimal() else 0
            return error
        return {403: AccessDenied, 404: UnknownKind, 409: VersionConflict}.get(status, StoreError)(text)

    def _use(self, login: Login) -> None:
        """Switch to a login, with a new connection pool.

        This also sets `_loaded_s`, which limits how often `_reload` reads the kubeconfig, and `_renew_ns`, the time at
        which `_credentials` renews the login.
        """
        self._pool = connection_pool(login.configuration)
        self._login = login
        self._loaded_s = monotonic()
        self._renewal_error = ""
        now_ns = self._clock.now()
        # Credentials that arrive expired suggest a wrong clock, and the server may still accept them.
        self._renew_ns = login.expires_ns if login.expires_ns > now_ns else now_ns + int(_RELOAD_INTERVAL_S * SECOND_NS)

    def _reload(self, rejected: Login) -> bool:
        """Read rejected credentials again, in case they were rotated. Return whether there are new ones to try."""
        with self._lock:
            if self._login is rejected and monotonic() - self._loaded_s >= _RELOAD_INTERVAL_S:
                self._loaded_s = monotonic()
                with suppress(InputError):
                    login = load_configuration(self._kubeconfig, self._context)
                    # The file's current context may have changed. Never follow it to another cluster.
                    if login.configuration.host == self.server:
                        self._use(login)
            return self._login is not rejected

    def _open(self, method: str, path: str, timeout_s: float, query: Any, body: Any) -> Any:
        response = self._send(method, path, timeout_s, query, body, _STRATEGIC_PATCH)
        if response.status < 300:
            return response
        raise self.error_for(response.status, _error_body(response), response.headers.get("Retry-After", ""))

    def _send(
        self, method: str, path: str, timeout_s: float, query: Any, body: Any, patch_type: str, may_retry: bool = True
    ) -> Any:
        content_type = patch_type if method == "PATCH" else "application/json"
        headers = {"Accept": "application/json", "Content-Type": content_type, "User-Agent": "k8slab"}
        login, authorization = self._credentials()
        if authorization:
            headers["Authorization"] = authorization
        response = self._pool.urlopen(
            method,
            f"{self.server}{path}?{urlencode(query)}" if query else self.server + path,
            body=None if body is None else json.dumps(body).encode(),
            headers=headers,
            timeout=Timeout(connect=min(timeout_s, _CONNECT_TIMEOUT_S), read=timeout_s),
            retries=False,
            redirect=False,
            preload_content=False,
        )
        if response.status == 401 and may_retry and self._reload(login):
            response.drain_conn()
            return self._send(method, path, timeout_s, query, body, patch_type, may_retry=False)
        return response

    def _credentials(self) -> tuple[Login, str]:
        """Return the login and its Authorization header. A plugin runs once per expiry, and pauses after a failure."""
        with self._lock:
            if self._clock.now() >= self._renew_ns:
                try:
                    self._use(self._login.renew())
                except InputError as error:
                    self._renewal_error = str(error)
                    self._renew_ns = self._clock.now() + _RENEWAL_PAUSE_NS
            if self._renewal_error:
                raise StoreUnavailable(f"cannot renew the credentials for {self.server}: {self._renewal_error}")
            try:
                login = self._login
                settings = self._login.configuration.auth_settings()
            except Exception:
                raise Unauthenticated(f"cannot renew the credentials for {self.server}. Log in again.") from None
        return login, next((str(setting["value"]).strip() for setting in settings.values()), "")

    def without_credentials(self, text: str) -> str:
        """Return a message of the server without the token."""
        for value in self._login.configuration.api_key.values():
            # The value is a header such as "Bearer TOKEN", so its last word is the token.
            text = re.sub(rf"(?<!\w){re.escape(value.split()[-1])}(?!\w)", "<credentials>", text)
        return text

    @contextmanager
    def _translating(self) -> Iterator[None]:
        try:
            yield
        except (HTTPError, HTTPException, OSError) as error:
            raise self._transport_error(error) from None
        except ValueError:  # Its message would quote the header.
            raise Unauthenticated("the token has invalid characters. Check the kubeconfig.") from None

    def _transport_error(self, error: Exception) -> StoreError:
        proxy = self._login.configuration.proxy
        target = f"{self.server} through the proxy {proxy_name(proxy)}" if proxy else self.server
        if isinstance(error, ProxyError):
            error = error.original_error
        # urllib3 wraps the underlying error, either as the cause or as an argument.
        cause = error.__cause__ or next((item for item in error.args if isinstance(item, Exception)), error)
        if isinstance(cause, ssl.SSLCertVerificationError):
            return Unauthenticated(
                f"cannot verify the TLS certificate of {target}: {str(cause.verify_message).rstrip('.')}. "
                "Check certificate-authority in the kubeconfig."
            )
        if isinstance(error, ReadTimeoutError) or isinstance(cause, TimeoutError):
            return StoreUnavailable(f"{target} did not answer in time")
        refusal = re.match(r"Tunnel connection failed: \d+", str(cause))
        reason = getattr(cause, "strerror", None) or (refusal[0] if refusal else "the connection was lost")
        return StoreUnavailable(f"cannot reach {target}: {reason}")


def _error_body(response: Any) -> dict[str, Any]:
    answer = {}
    with suppress(StoreUnavailable):  # A proxy answers with HTML or plain text.
        answer = _decode(response.data)
    response.release_conn()
    return answer


def _decode(content: bytes) -> dict[str, Any]:
    with suppress(ValueError, RecursionError):
        if isinstance(answer := json.loads(content), dict):
            return answer
    raise StoreUnavailable("the server's answer is incomplete or not JSON. Check the server address in the kubeconfig.")
