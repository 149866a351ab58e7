"""Requests to a Redis primary, at a fixed address or wherever Sentinels report it, with errors that name the cause."""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final
from urllib.parse import unquote, urlsplit

lazy import redis
lazy from redis import exceptions
lazy from redis.backoff import NoBackoff
lazy from redis.connection import SSLConnection, parse_url
lazy from redis.retry import Retry
lazy from redis.sentinel import MasterNotFoundError, Sentinel

from k8slab.domain.ports.object_store import AccessDenied, StoreError, StoreUnavailable
from k8slab.errors import InputError
from k8slab.infrastructure.urls import ServerUrl

_EXAMPLE_URL: Final = "redis://:password@host:6379/0"
_SENTINEL_USAGE: Final = 'RedisConsensus("redis://:password@SERVICE/0", sentinels=["redis://host:26379", ...])'
# Sentinels are asked one after another, and silent ones must not use up a lease period.
_SENTINEL_TIMEOUT_S: Final = 0.5
# The codes of replies that pass by themselves. redis-py has no classes for these.
_TEMPORARY_CODES: Final = ("BUSY ", "NOREPLICAS ", "UNBLOCKED ")


class RedisPrimary:
    """The server that accepts writes. With `sentinels`, the host of `url` is the name of their service."""

    def __init__(self, url: str, sentinels: Sequence[str], timeout_s: float) -> None:
        self.url = ServerUrl(url, _EXAMPLE_URL)
        self._timeout_s = timeout_s
        self._sentinel_urls = [ServerUrl(one, "redis://host:26379") for one in sentinels]
        self._sentinels = [
            _client(one, shown, min(timeout_s, _SENTINEL_TIMEOUT_S))
            for one, shown in zip(sentinels, self._sentinel_urls, strict=True)
        ]
        # Appends do not wait for these Sentinels again until they have answered a poll.
        self._silent: set[int] = set()
        if sentinels:
            self._service = _service_name(url, self.url)
            self.client = _client_through(self._sentinels, self._service, url, self.url, timeout_s)
        else:
            self.client = _client(url, self.url, timeout_s)

    def check(self, key: str) -> None:
        """Raise an error that names the cause, unless the server can be asked for this key."""
        try:
            if self._sentinels:
                self._check_sentinels()
            self.request(lambda: self._check_data_server(key))
        except BaseException:
            self.close()
            raise

    def _check_data_server(self, key: str) -> None:
        try:
            self.client.exists(key)  # A Sentinel answers PING too.
        except exceptions.ResponseError as error:
            if "unknown command" not in str(error):
                raise
            raise InputError(
                f"{self.url}: this server stores no data. If it is a Sentinel, use {_SENTINEL_USAGE}, where SERVICE is "
                "the name in its 'sentinel monitor' line"
            ) from None

    def _check_sentinels(self) -> None:
        """Raise an error unless a Sentinel knows the service. A wrong setting is reported even if another does."""
        outages: list[StoreError] = []
        services: set[str] = set()
        for sentinel, url in zip(self._sentinels, self._sentinel_urls, strict=True):
            try:
                services.update(sentinel.sentinel_masters())
                continue
            except exceptions.RedisError as error:
                failure = _translate(error, url)
            if isinstance(failure, StoreUnavailable):
                outages.append(failure)
            elif "unknown command" in str(failure):
                raise InputError(f"{url}: not the URL of a Sentinel, which has no database. Its usual port is 26379")
            else:
                raise failure
        if self._service in services:
            return
        if len(outages) == len(self._sentinels):
            raise StoreUnavailable(f"no Sentinel answers. {outages[0]}")
        raise InputError(
            f"{self.url}: the Sentinels monitor {sorted(services)}, but not {self._service!r}. With sentinels, the "
            "host in the URL is the name of the service"
        )

    def follow_failover(self) -> None:
        """Leave a primary that the Sentinels have replaced. It may accept writes for a while, and lose them."""
        if self._sentinels:
            # This drops the idle connections if the address has changed. Without an answer, they remain usable.
            with suppress(exceptions.RedisError):
                self.client.connection_pool.get_master_address()
        for number in self._silent.copy():
            with suppress(exceptions.RedisError):
                self._sentinels[number].ping()
                self._silent.discard(number)

    @property
    def address(self) -> tuple[str, int] | None:
        """The host and port that the Sentinels last reported; None without Sentinels."""
        return self.client.connection_pool.master_address if self._sentinels else None

    def is_being_replaced(self, address: tuple[str, int] | None) -> bool:
        """Return whether a Sentinel that answers has begun or finished a failover of the primary at `address`.

        Until a failover ends, the replicas that were not promoted still acknowledge the writes of the old primary.
        """
        epoch_here = epoch_elsewhere = -1
        for view in self._sentinel_views():
            if (view["ip"], view["port"]) != address:
                epoch_elsewhere = max(epoch_elsewhere, int(view["config-epoch"]))
            elif "failover_in_progress" in view["flags"]:
                return True
            else:
                epoch_here = max(epoch_here, int(view["config-epoch"]))
        return epoch_elsewhere > epoch_here

    def _sentinel_views(self) -> Iterator[dict[str, Any]]:
        for number, sentinel in enumerate(self._sentinels):
            if number in self._silent:
                continue
            try:
                services = sentinel.sentinel_masters()
            except exceptions.RedisError:
                self._silent.add(number)
                continue
            if self._service in services:
                yield services[self._service]

    def run_replicated(self, script: str, keys: Sequence[str], arguments: Sequence[object], replicas: int) -> Any:
        """Run a script, and wait for replicas. Return its result and the number of replicas that have its writes."""

        def send() -> Any:
            # WAIT covers only the writes of its own connection, which a pipeline keeps. MULTI would not let it block.
            with self.client.pipeline(transaction=False) as pipeline:
                pipeline.eval(script, len(keys), *keys, *arguments)
                # The server must give up before the socket does.
                pipeline.wait(replicas, math.ceil(self._timeout_s * 1000 / 2))
                replies = pipeline.execute(raise_on_error=False)  # Its own error would quote the script and the data.
            for reply in replies:
                if isinstance(reply, Exception):
                    raise reply
            return replies

        return self.request(send)

    def request[Result](self, send: Callable[[], Result]) -> Result:
        """Return the result of a function that uses `client`, or raise StoreError."""
        try:
            return send()
        except MasterNotFoundError:
            asked = ", ".join(map(str, self._sentinel_urls))
            failure: StoreError = StoreUnavailable(
                f"{self.url}: no Sentinel reports a working primary (asked {asked}). A failover may be in progress"
            )
        except exceptions.RedisError as error:
            failure = _translate(error, self.url)
            # A demoted primary rejects the writes of a script, and WAIT, with errors that name it a replica.
            if self._sentinels and isinstance(error, exceptions.ResponseError) and "replica" in str(error):
                failure = StoreUnavailable(f"{self.url}: {self.url.redact(error)}. A failover may be in progress")
        self.reconnect()
        raise failure  # outside the handler, so that it does not carry the driver's error

    def reconnect(self) -> None:
        """Drop the idle connections. A demoted primary keeps them open, and new ones go to the current primary."""
        self.client.connection_pool.disconnect(inuse_connections=False)

    def close(self) -> None:
        """Close all connections. The next request opens another."""
        for client in (self.client, *self._sentinels):
            client.connection_pool.disconnect()


def _translate(error: Exception, url: ServerUrl) -> StoreError:
    message = f"{url}: {url.redact(error)}"
    if isinstance(error, exceptions.AuthenticationError | exceptions.NoPermissionError):
        return AccessDenied(f"{message}. Check the user name and password")
    if isinstance(error, exceptions.ReadOnlyError):
        return AccessDenied(f"{message}. The server is read-only; use the primary")
    if isinstance(error, exceptions.ConnectionError | exceptions.TimeoutError):
        return StoreUnavailable(f"{message}. Check the URL, and that the server is running")
    is_temporary = isinstance(error, exceptions.ClusterDownError | exceptions.TryAgainError)
    if is_temporary or str(error).startswith(_TEMPORARY_CODES):
        return StoreUnavailable(f"{message}. Try again later")
    return StoreError(message)


def _client(url: str, shown: ServerUrl, timeout_s: float) -> Any:
    with _checking_url(shown):
        return redis.Redis.from_url(url, **_connection_options(timeout_s))


def _client_through(sentinels: Sequence[Any], service: str, url: str, shown: ServerUrl, timeout_s: float) -> Any:
    manager: Any = Sentinel([])
    manager.sentinels = list(sentinels)  # Its constructor takes only hosts and ports, and one password for all.
    with _checking_url(shown):
        options = {**_connection_options(timeout_s), **parse_url(url)}  # type: ignore[no-untyped-call]
        del options["host"]
        uses_tls = options.pop("connection_class", None) is SSLConnection
        return manager.master_for(service, ssl=uses_tls, **options)


def _connection_options(timeout_s: float) -> dict[str, Any]:
    return {
        "decode_responses": True,
        "socket_timeout": timeout_s,
        "socket_connect_timeout": timeout_s,
        "retry": Retry(NoBackoff(), 0),  # Repeating an append whose reply was lost would store the entry twice.
    }


@contextmanager
def _checking_url(shown: ServerUrl) -> Iterator[None]:
    try:
        yield
    except (TypeError, ValueError) as error:
        raise InputError(f"{shown}: {shown.redact(error)}; expected a URL such as {_EXAMPLE_URL}") from None


def _service_name(url: str, shown: ServerUrl) -> str:
    parts = urlsplit(url)
    name = parts.netloc.rpartition("@")[2]  # `hostname` would change its case
    if not name or parts.port is not None:
        raise InputError(f"{shown}: with sentinels, the URL names a service and has no port. Use {_SENTINEL_USAGE}")
    return unquote(name)
