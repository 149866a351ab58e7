"""Range queries over the HTTP API of Prometheus."""

import json
import os
import re
import shlex
import ssl
import urllib.error
import urllib.request
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date
from http.client import HTTPException
from textwrap import shorten
from typing import Any, Final
from urllib.parse import SplitResult, unquote, urlencode, urlsplit

import numpy as np
lazy import pandas as pd

from k8slab.domain.instants import MILLISECOND_NS
from k8slab.domain.ports.object_store import AccessDenied, StoreUnavailable
from k8slab.errors import InputError, QuantityError
from k8slab.infrastructure.addresses import is_loopback
from k8slab.infrastructure.clocks import WallClock
from k8slab.infrastructure.prometheus.pod_series import clusters_of
from k8slab.infrastructure.prometheus.responses import listed_series, parse_compactly, series_of, workloads_of
from k8slab.infrastructure.prometheus.usage_replies import UsageReplies, matchers_of, usage_query
from k8slab.units import duration_ns, shortened
from k8slab.validation import check_positive, is_number

Time = date | str | float
_Parser = Callable[[bytes], Any]

# Prometheus rejects a range query with more steps than this.
POINTS_PER_REQUEST: Final = 11_000
# With thousands of series, more points could exceed the timeout or the 50 million samples that a query may load.
_POINTS_PER_USAGE_REQUEST: Final = 288
MAX_POINTS: Final = 5_000_000
# The pause before each retry, unless the server asks for another.
_PAUSES_S: Final = (0.5, 2.0, 4.0)
_RETRIED: Final = (429, 502, 503, 504)
# How query frontends pass on a deadline, as plain text or under another `errorType`.
_DEADLINE_MESSAGE: Final = re.compile("deadline ?exceeded|query timed out", re.IGNORECASE)
_TIMEOUT_S: Final = 30.0
# Prometheus and Thanos end a query after two minutes by default. The rest is for their answer to arrive.
_QUERY_TIMEOUT_S: Final = 125.0
_MAX_ERROR_BYTES: Final = 65_536
_MAX_QUOTED: Final = 500


class PrometheusSource:
    """Reads time series from a Prometheus server, or from another server with the same HTTP API.

    Parameters
    ----------
    url : str
        The base URL, such as "http://localhost:9090". It may contain ``user:password@`` for basic authentication.
    token : str, optional
        A bearer token.
    ca_file : str or Path, optional
        The certificates to trust for HTTPS. The default is those of the system.
    timeout_s : float, optional
        The longest pause before a retry, in seconds; by default 30. HTTP 429, 502, 503 and 504 are retried three times,
        unless the server reports that the query has timed out.
    headers : mapping, optional
        Further HTTP headers, such as ``{"X-Scope-OrgID": "shop"}`` for a tenant of Mimir. Neither these nor the
        credentials follow a redirect.
    query_timeout_s : float, optional
        How long to wait for the server to connect or to send data, in seconds. The default is `timeout_s` if you pass
        it, and otherwise 125, because Prometheus and Thanos allow a query two minutes.

    Attributes
    ----------
    url : str
        The base URL, without credentials.

    Raises
    ------
    InputError
        If an argument is invalid.

    Examples
    --------
    >>> PrometheusSource("http://reader:secret@localhost:9090/")
    PrometheusSource('http://localhost:9090')
    """

    def __init__(
        self,
        url: str,
        *,
        token: str | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        timeout_s: float | None = None,
        headers: Mapping[str, str] | None = None,
        query_timeout_s: float | None = None,
    ) -> None:
        self._timeout_s = _TIMEOUT_S if timeout_s is None else timeout_s
        check_positive(self._timeout_s, "timeout_s")
        if query_timeout_s is None:
            query_timeout_s = _QUERY_TIMEOUT_S if timeout_s is None else timeout_s
        check_positive(query_timeout_s, "query_timeout_s")
        parts = _split_url(url)
        self.url = _without_secrets(parts)
        self._headers = _headers(headers or {}, _authorization(parts, token))
        self._query_timeout_s = query_timeout_s
        # A proxy cannot reach this machine's loopback interface.
        proxies = urllib.request.ProxyHandler({} if is_loopback(parts.hostname or "") else None)
        try:
            context = None if ca_file is None else ssl.create_default_context(cafile=ca_file)
        except OSError as error:
            raise InputError(f"ca_file: cannot read certificates from {ca_file}: {error.strerror}") from None
        self._opener = urllib.request.build_opener(proxies, urllib.request.HTTPSHandler(context=context))

    def __setstate__(self, state: dict[str, Any]) -> None:
        # Releases up to 0.6.0 had one timeout, and those up to 0.5.0 had no header but the authorization.
        self._query_timeout_s = state["_timeout_s"]
        self._headers = _headers({}, state.get("_authorization", ""))
        vars(self).update(state)

    def __repr__(self) -> str:
        return f"PrometheusSource({self.url!r})"

    def query_range(self, query: str, start: Time, end: Time | None = None, step: str | float = "1m") -> pd.Series:
        """Evaluate a query over a time range. A range of more than 11,000 points takes several requests.

        Parameters
        ----------
        query : str
            A PromQL expression that gives one series, such as ``sum(rate(http_requests_total[5m]))``.
        start : datetime, str or float
            The first time: a datetime, ISO 8601 text or Unix seconds, or a duration before `end`, such as "7d". A time
            without a zone is in UTC.
        end : datetime, str or float, optional
            The last time. The default is the current time.
        step : str or float, default "1m"
            The time between points, as a duration or in seconds.

        Returns
        -------
        pandas.Series
            One value per step, indexed by UTC time. It is NaN where Prometheus has no data.

        Raises
        ------
        InputError
            If the query or range is invalid, or if the result is empty, incomplete or has several series. A result is
            incomplete if it has a warning that does not start with "PromQL", as Thanos gives when storage is down.
        StoreUnavailable
            If the server cannot be reached, fails or does not answer in time.
        AccessDenied
            If the server rejects the credentials.
        """
        series: pd.Series = self._evaluate(query, start, end, step, series_of)
        if series.name is not None:  # A stored metric's name says whether it is a counter, and may state its unit.
            series.attrs["prometheus"] = {"query": query, "metric": series.name, "sum": float(series.sum())}
        return series.rename(query)

    def query_workloads(
        self, query: str, start: Time, end: Time | None = None, step: str | float = "1m"
    ) -> pd.DataFrame:
        """Evaluate a query with one series per workload over a time range. See `query_range` for the errors.

        Parameters
        ----------
        query : str
            A PromQL expression whose series have the label namespace, and one of workload, deployment and statefulset.
        start : datetime, str or float
            The first time, or a duration before `end`, such as "7d".
        end : datetime, str or float, optional
            The last time. The default is the current time.
        step : str or float, default "1m"
            The time between points, as a duration or in seconds.

        Returns
        -------
        pandas.DataFrame
            One row per step, indexed by UTC time, and one column per workload, named NAMESPACE/NAME. If the values are
            cores, it can be the `loads` of a `Simulation`.
        """
        frame: pd.DataFrame = self._evaluate(query, start, end, step, workloads_of)
        frame.attrs["prometheus"] = {"query": query, "by_workload": True}
        return frame

    def usage(
        self,
        start: Time,
        end: Time | None = None,
        step: str | float = "5m",
        *,
        selector: str = "",
        resources: Sequence[str] = ("cpu", "memory"),
    ) -> UsageReplies:
        """Fetch the usage of each container over a time range. See `query_range` for the errors.

        CPU is the mean rate over a step, or over five minutes if that is longer, and memory is the highest working set
        in a step. Both come from cAdvisor. GPU usage is the mean utilization from dcgm-exporter.

        Parameters
        ----------
        start : datetime, str or float
            The first time, or a duration before `end`, such as "7d".
        end : datetime, str or float, optional
            The last time. The default is the current time.
        step : str or float, default "5m"
            The time between samples, as a duration or in seconds.
        selector : str, optional
            Label matchers, such as ``namespace="shop"``. If the series have several values of the label `cluster`,
            select one, as in ``cluster="prod"``.
        resources : sequence of {"cpu", "memory", "gpu"}, default ("cpu", "memory")
            What to fetch.

        Returns
        -------
        mapping
            The series by resource. Pass it as the argument `usage`, or to `k8slab.simulation.RecordedUsage`.
        """
        names = [resources] if isinstance(resources, str) else list(resources)
        if not names or not isinstance(selector, str):
            raise InputError("expected at least one of resources, and a selector such as 'namespace=\"shop\"'")
        step_ms = duration_ns(step, "step", least_ns=MILLISECOND_NS) // MILLISECOND_NS
        times_ms = _evaluation_times(start, end, step_ms)
        queries = {resource: usage_query(resource, step_ms, selector) for resource in names}
        series = {}
        for resource, query in queries.items():
            responses = self._responses(query, times_ms, _POINTS_PER_USAGE_REQUEST, parse_compactly)
            series[resource] = listed_series(responses, f"query {query!r} on {self.url}")
        labels = (item.get("metric") for listed in series.values() for item in listed)
        if len(clusters := clusters_of(labels)) > 1:
            matchers = ",".join(filter(None, [matchers_of(selector), f"cluster={json.dumps(clusters[0])}"]))
            raise InputError(
                f"{self.url} has the usage of {len(clusters):,} clusters: {shortened(clusters, 10)}. Select one, as "
                f"with selector={matchers!r} (--selector {shlex.quote(matchers)})"
            )
        return UsageReplies(self.url, series, len(times_ms))

    def _responses(self, query: str, times_ms: range, points: int, parse: _Parser) -> Iterator[Any]:
        """Yield the responses for consecutive parts of a range."""
        for first in range(0, len(times_ms), points):
            part = times_ms[first : first + points]
            yield self._request(query, part[0], part[-1], times_ms.step, parse)

    def _evaluate(
        self, query: str, start: Time, end: Time | None, step: str | float, read: Callable[[Iterable[Any], str], Any]
    ) -> Any:
        """Return the series or the frame that `read` makes of the responses, with one row per step."""
        step_ms = duration_ns(step, "step", least_ns=MILLISECOND_NS) // MILLISECOND_NS
        times_ms = _evaluation_times(start, end, step_ms)
        responses = self._responses(query, times_ms, POINTS_PER_REQUEST, json.loads)
        values = read(responses, f"query {query!r} on {self.url}")
        index = pd.to_datetime(np.array(times_ms), unit="ms", utc=True).as_unit("ns")
        # Caching proxies move the times to multiples of the step. So each requested time gets the latest value that is
        # less than one step old.
        unique = values[~values.index.duplicated()].sort_index()
        return unique.reindex(index, method="ffill", tolerance=pd.Timedelta(milliseconds=step_ms - 1))

    def _request(self, query: str, start_ms: int, end_ms: int, step_ms: int, parse: _Parser) -> Any:
        times = {"start": f"{start_ms / 1000:.3f}", "end": f"{end_ms / 1000:.3f}", "step": f"{step_ms}ms"}
        # By default, Thanos leaves out the stores that are down. Other servers ignore this parameter.
        parameters = urlencode({"query": query, **times, "partial_response": "false"})
        request = urllib.request.Request(f"{self.url}/api/v1/query_range?{parameters}")
        for name, value in self._headers.items():
            request.add_unredirected_header(name, value)
        redirect = ""
        try:
            with self._open(request, query) as response:
                redirect = _describe_redirect(request, response.url)
                return parse(response.read())
        except (OSError, HTTPException) as error:
            cause = getattr(error, "reason", error)
            problem = f"{cause}. Check the URL"
            if isinstance(cause, TimeoutError):
                remedy = "Check the URL, or raise query_timeout_s (--query-timeout)"
                problem = f"no answer within {self._query_timeout_s:g} s. {remedy}"
            raise StoreUnavailable(f"cannot reach Prometheus at {self.url}: {problem}.") from None
        except InputError:
            raise
        except ValueError, RecursionError:
            remedy = redirect or "Check that it is the URL of Prometheus."
            raise InputError(f"{self.url} did not answer with JSON. {remedy}") from None

    def _open(self, request: urllib.request.Request, query: str) -> Any:
        """Send a request, and repeat it while the server is overloaded."""
        clock = WallClock()
        pauses_s = list(_PAUSES_S)
        while True:
            try:
                return self._opener.open(request, timeout=self._query_timeout_s)
            except urllib.error.HTTPError as error:
                kind, text = _read_error(error)
                has_timed_out = kind == "timeout" or bool(_DEADLINE_MESSAGE.search(text))
                if has_timed_out:
                    text += ". Query a shorter range or fewer series"
                if error.code not in _RETRIED or has_timed_out or not pauses_s:
                    raise self._explain(error, text, query, _describe_redirect(request, error.url)) from None
                pause_s = pauses_s.pop(0)
                asked = error.headers.get("Retry-After", "")
                wait_s = min(int(asked) if asked.isdecimal() else pause_s, self._timeout_s)
                clock.sleep_until(clock.now() + duration_ns(wait_s))

    def _explain(self, error: urllib.error.HTTPError, text: str, query: str, redirect: str) -> Exception:
        credentials = [value for name, value in self._headers.items() if name.lower() == "authorization"]
        reason = _reason(text, credentials)
        status = f"HTTP {error.code}: {reason}" if reason else f"HTTP {error.code}"
        if error.code in (401, 403):
            remedy = "Check the password or the token." if credentials else "No password or token was given."
            remedy = redirect or f"{remedy} Mimir also needs the header X-Scope-OrgID."
            return AccessDenied(f"{self.url} denied access ({status}). {remedy}")
        if error.code in (400, 422):
            return InputError(f"{self.url} rejected the query {query!r} with {status}")
        if error.code == 404:
            return InputError(f"{self.url} has no /api/v1/query_range ({status}). Pass the base URL of Prometheus.")
        return StoreUnavailable(f"{self.url} failed with {status}")


def _read_error(error: urllib.error.HTTPError) -> tuple[str, str]:
    """Return the `errorType` and the message in a server's JSON, or else "" and its text. Close the response."""
    text = ""
    with error, suppress(OSError, HTTPException, ValueError, AttributeError, RecursionError):
        text = error.read(_MAX_ERROR_BYTES).decode(errors="replace").strip()
        body = json.loads(text)
        return str(body.get("errorType", "")), str(body.get("error", text))
    return "", text


def _reason(text: str, credentials: Sequence[str]) -> str:
    """Return a server's message as one line, without credentials. HTML gives ""."""
    for value in credentials:
        text = text.replace(value.strip().rpartition(" ")[2], "***")
    printable = "".join(letter if letter.isprintable() else " " for letter in text)
    return "" if text.startswith("<") else shorten(printable, _MAX_QUOTED)


def _describe_redirect(request: urllib.request.Request, final_url: str) -> str:
    """Return the remedy for a request that has failed after a redirect, or "" if there was none."""
    if final_url == request.full_url:
        return ""
    target = _without_secrets(urlsplit(final_url)).removesuffix("/api/v1/query_range")
    return f"It redirected to {target}, where credentials and headers were not sent. If you trust it, pass that URL."


def _without_secrets(url: SplitResult) -> str:
    return f"{url.scheme}://{url.netloc.rpartition('@')[2]}{url.path.rstrip('/')}"


def _split_url(url: str) -> SplitResult:
    # The message does not quote the URL, because a password cannot be found reliably in a malformed one.
    with suppress(ValueError, TypeError, AttributeError):
        parts = urlsplit(url)
        is_plain = not (parts.query or parts.fragment or "@" in parts.path)
        if parts.scheme in ("http", "https") and parts.hostname and parts.port != 0 and is_plain:
            return parts
    raise InputError(
        'the Prometheus URL is invalid; expected one like "http://localhost:9090". '
        "Percent-encode any special characters in a password."
    )


def _headers(given: Mapping[str, str], authorization: str) -> dict[str, str]:
    """Return the headers of each request. An error quotes none, because they may be secret."""
    if not isinstance(given, Mapping):
        raise InputError("headers: expected a mapping of names to values")
    for name, value in given.items():
        if not (isinstance(value, str) and re.fullmatch(r"[A-Za-z][\w.-]*\n[ -~]+", f"{name}\n{value}", re.ASCII)):
            raise InputError("headers: expected a name and one line of ASCII text, as in X-Scope-OrgID: shop")
        if authorization and name.lower() == "authorization":
            raise InputError("pass either the header Authorization, or a token or a user, not both")
    return {**given, "Authorization": authorization} if authorization else dict(given)


def _authorization(url: SplitResult, token: str | None) -> str:
    """Return the value of the Authorization header, or "" for none."""
    if url.username is not None:
        if token is not None:
            raise InputError("pass either a token or a user in the Prometheus URL, not both")
        return "Basic " + b64encode(f"{unquote(url.username)}:{unquote(url.password or '')}".encode()).decode()
    if token is None:
        return ""
    if not (isinstance(token, str) and token.isascii() and token.strip() and token.strip().isprintable()):
        raise InputError("token: expected one line of ASCII text")
    return f"Bearer {token.strip()}"


def _evaluation_times(start: Time, end: Time | None, step_ms: int) -> range:
    """Return the times at which to evaluate a query, in Unix milliseconds."""
    end_ms = WallClock().now() // MILLISECOND_NS if end is None else _unix_ms(end, "end")
    start_ms = None
    # Text that ends in a letter may be a duration such as "7d", or else a time that ends in "Z".
    if isinstance(start, str) and start[-1:].isalpha():
        with suppress(QuantityError):
            start_ms = end_ms - duration_ns(start.removeprefix("-")) // MILLISECOND_NS
    times_ms = range(_unix_ms(start, "start") if start_ms is None else start_ms, end_ms + 1, step_ms)
    if not times_ms:
        raise InputError(f"start={start!r} is after the end of the range")
    if len(times_ms) > MAX_POINTS:
        raise InputError(f"the range has {len(times_ms):,} points, but the limit is {MAX_POINTS:,}. Use a longer step.")
    return times_ms


def _unix_ms(value: Time, where: str) -> int:
    with suppress(ValueError, TypeError, OverflowError):
        parsed = pd.to_datetime(value, utc=True, **({"unit": "s"} if is_number(value) else {"format": "ISO8601"}))
        if parsed is not pd.NaT:
            return (int(parsed.value) + MILLISECOND_NS // 2) // MILLISECOND_NS
    raise InputError(f'{where}={value!r}; expected a datetime, Unix seconds or text such as "2026-01-05T00:00Z"')
