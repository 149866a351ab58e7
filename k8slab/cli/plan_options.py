"""The options that ask for a plan, and the check of their combination.

A plan answers one of three questions of `k8slab what-if`: --consolidate, --cheapest-nodes or --make-room. Options are
named here like the arguments of the `ClusterWhatIf` method of that question.
"""

import os
from collections.abc import Callable, Collection
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from k8slab.cli.column_options import (
    read_mapping,
)
from k8slab.cli.usage_option import read_usage_option
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.files.text import read_text
from k8slab.units import duration_ns, joined
lazy from k8slab.infrastructure.prometheus.source import PrometheusSource
lazy from k8slab.operations.plans.answers import Plan
lazy from k8slab.operations.what_if.questions import ClusterWhatIf

# The options that turn usage into requests.
_SIZING: Final = ("percentile", "margin", "floor", "exclude")
# The options for the URL of Prometheus.
_SERVER: Final = ("history", "selector", "header", "token_file", "query_timeout")
_TOKEN: Final = "K8SLAB_PROMETHEUS_TOKEN"
_RESERVES: Final = ("headroom", "survive", "accept")
# The options that describe a table of usage.
_MAPPING: Final = ("usage_column", "usage_unit", "usage_where")
_USAGE: Final = (*_SIZING, *_SERVER, *_MAPPING)
# How far back usage is read from Prometheus.
_HISTORY: Final = "7d"
_RESOURCES: Final = ("cpu", "memory")
# By question: the options that it takes.
_SETTINGS: Final = {
    "consolidate": ("catalogue", "requests", "move_local_data", "effort", *_RESERVES, "allow", *_USAGE),
    "cheapest_nodes": (*_RESERVES, "requests", "effort", "allow", "max_types", *_USAGE),
    "make_room": ("namespace", "move_local_data", "effort", "allow"),
}


def _option(name: str, text: str, metavar: str | None = None) -> Any:
    return typer.Option(name, metavar=metavar, help=text, rich_help_panel="Plans", show_default=False)


@dataclass(frozen=True)
class PlanOptions:
    """The options of a plan. The fields after `script` are options of other groups, which also apply to a plan."""

    consolidate: Annotated[
        bool, _option("--consolidate", "Find the most nodes that can go together, or with --catalogue the most cost.")
    ] = False
    cheapest_nodes: Annotated[
        Path | None, _option("--cheapest-nodes", "Find the cheapest new nodes among these instance types.", "FILE")
    ] = None
    make_room: Annotated[
        str | None,
        _option("--make-room", "Find the fewest moves that let this Pending pod, gang or manifest file fit.", "NAME"),
    ] = None
    headroom: Annotated[
        str | None, _option("--headroom", "Keep this share of the nodes' CPU and memory free, as in 20%.", "SHARE")
    ] = None
    survive: Annotated[
        str | None, _option("--survive", "Leave room for the loss of any one of these.", "node|zone")
    ] = None
    requests: Annotated[
        list[str] | None,
        _option(
            "--requests",
            "Plan with other requests: the VPAs' recommendations, or usage from a file or from the URL "
            "of Prometheus. Or, once for each resource, a saved range query as in cpu=FILE. Usage over "
            "time is replayed.",
            "vpa|SOURCE",
        ),
    ] = None
    move_local_data: Annotated[
        bool, _option("--move-local-data", "Let pods with emptyDir or hostPath volumes move.")
    ] = False
    effort: Annotated[float | None, _option("--effort", "Multiply the length of the search. Default: 1.", "FACTOR")] = (
        None
    )
    allow: Annotated[
        list[str] | None,
        _option(
            "--allow",
            "Let a plan use these: other-architecture, other-os, virtual-node, and for new nodes "
            "burstable and special.",
            "KINDS",
        ),
    ] = None
    percentile: Annotated[
        str | None,
        _option("--percentile", "Request this percentile of the usage, as in 95 or cpu=95. Default: 100.", "P"),
    ] = None
    margin: Annotated[
        str | None, _option("--margin", "Add this share to the usage, as in 15% or memory=15%.", "SHARE")
    ] = None
    floor: Annotated[
        str | None, _option("--floor", "Request at least this for a container, as in cpu=10m,memory=64Mi.", "AMOUNTS")
    ] = None
    max_types: Annotated[
        int | None, _option("--max-types", "Choose at most this many instance types for each node group.", "N")
    ] = None
    exclude: Annotated[
        list[str] | None, _option("--exclude", "Keep the requests of these workloads, as in shop/web,ml/*.", "NAMES")
    ] = None
    history: Annotated[str | None, _option("--history", "Query this period, or START/END. Default: 7d.", "PERIOD")] = (
        None
    )
    selector: Annotated[str | None, _option("--selector", 'Query these series, as in cluster="prod".', "LABELS")] = None
    header: Annotated[list[str] | None, _option("--header", "Send this header to Prometheus.", "NAME:VALUE")] = None
    token_file: Annotated[
        Path | None, _option("--token-file", f"The token for Prometheus. Default: ${_TOKEN}.", "FILE")
    ] = None
    query_timeout: Annotated[
        str | None,
        _option("--query-timeout", "Wait this long for each answer of Prometheus. Default: 125s.", "DURATION"),
    ] = None
    script: Annotated[Path | None, _option("--script", "Write the commands of a verified plan here.", "FILE")] = None
    catalogue: Path | None = None
    namespace: str | None = None
    accept: list[str] | None = None
    usage_column: list[str] | None = None
    usage_unit: list[str] | None = None
    usage_where: list[str] | None = None

    @property
    def question(self) -> str | None:
        """The method of `ClusterWhatIf` that is asked for, if any."""
        return next((name for name in _SETTINGS if name in self._given()), None)

    def check(self, others: Collection[str]) -> None:
        """Raise InputError unless the options fit together. `others` are the given options of other questions."""
        given = [name for name in self._given() if name != self.question]
        if self.question is None:
            for name in given:
                if name not in ("catalogue", "namespace", "accept"):
                    questions = [_flag(question) for question, settings in _SETTINGS.items() if name in settings]
                    raise InputError(f"{_flag(name)} requires {' or '.join(questions)}")
            return
        if not_taken := [name for name in dict.fromkeys([*given, *others]) if name not in _SETTINGS[self.question]]:
            raise InputError(f"{_flag(self.question)} cannot be combined with {joined(map(_flag, not_taken))}")
        if self.survive not in (None, "node", "zone"):
            raise InputError(f"--survive {self.survive}: expected node or zone")
        if self.max_types is not None and self.max_types < 1:
            raise InputError(f"--max-types {self.max_types}: expected 1 or more")
        if self.accept and self.survive is None:
            raise InputError("with a plan, --accept requires --survive")
        if self.headroom is not None:
            _share(self.headroom)
        for name in given:
            if name in _SIZING and self.requests is None:
                raise InputError(f"{_flag(name)} requires --requests, the usage that it applies to")
            if name in _MAPPING and (self.requests is None or _is_url(self.requests)):
                raise InputError(f"{_flag(name)} requires --requests with a table")
            if name in _SERVER and not _is_url(self.requests or []):
                raise InputError(f"{_flag(name)} requires --requests with the URL of Prometheus")
        self._sizing()

    def ask(self, cluster: ClusterWhatIf) -> Plan:
        """Return the plan."""
        settings = {
            name: value for name, value in self._given().items() if name not in (self.question, *_SERVER, *_MAPPING)
        }
        if self.make_room is not None:
            return cluster.make_room(self.make_room, **settings)
        settings["headroom"] = _share(self.headroom or "0")
        settings |= self._sizing()
        if mapping := read_mapping("--usage-", self.usage_column, self.usage_unit, self.usage_where):
            settings["requests"] = read_usage_option(self.requests, option="--requests", **mapping)
        elif self.requests:
            settings["requests"] = (
                self._fetch(*self.requests) if _is_url(self.requests) else _read_requests(self.requests)
            )
        if self.cheapest_nodes is None:
            return cluster.consolidate(**settings)
        return cluster.cheapest_nodes(self.cheapest_nodes, **settings)

    def _fetch(self, url: str) -> Any:
        """Return the usage that a Prometheus server has."""
        token = read_text(self.token_file, "a token") if self.token_file else os.environ.get(_TOKEN) or None
        pairs = [text.partition(":") for text in self.header or ()]
        headers = {name: value.strip() for name, _, value in pairs}
        timeout_s = None
        if self.query_timeout is not None:
            timeout_s = duration_ns(self.query_timeout, "--query-timeout", least_ns=1) / SECOND_NS
        source = PrometheusSource(url, token=token, headers=headers, query_timeout_s=timeout_s)
        start, _, end = (self.history or _HISTORY).partition("/")
        return source.usage(start, end or None, selector=self.selector or "")

    def _sizing(self) -> dict[str, Any]:
        """Return the arguments percentile, margin and floor, as far as they are given."""
        found: dict[str, Any] = {}
        if self.percentile is not None:
            found["percentile"] = _by_resource("--percentile", self.percentile, float, "95 or cpu=95")
        if self.margin is not None:
            found["margin"] = _by_resource("--margin", self.margin, _fraction, "15% or cpu=10%,memory=20%")
        if self.floor is not None:
            found["floor"] = _by_resource("--floor", self.floor, None, "cpu=10m,memory=64Mi")
        return found

    def _given(self) -> dict[str, Any]:
        """Return the options that the user has given for the question, by name."""
        values = {field.name: getattr(self, field.name) for field in fields(self) if field.name != "script"}
        return {name: value for name, value in values.items() if value is not None and value is not False}


def _flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def _is_url(texts: list[str]) -> bool:
    return len(texts) == 1 and texts[0].startswith(("http://", "https://"))


def _read_requests(texts: list[str]) -> Any:
    """Return the argument `requests`. A single file stays a path, because a plan also reads tables without times."""
    if len(texts) == 1 and (Path(texts[0]).exists() or not _has_usage_syntax(texts[0])):
        return texts[0]  # a path, or a word such as "vpa" that the plan itself understands
    return read_usage_option(texts, option="--requests")


def _has_usage_syntax(text: str) -> bool:
    """Return whether a value is for `read_usage_option` to parse: the word "random", or RESOURCE=VALUE."""
    return text == "random" or text.partition("=")[0] in (*_RESOURCES, "gpu")


def _by_resource(flag: str, text: str, number: Callable[[str], float] | None, example: str) -> Any:
    """Read one number, or RESOURCE=VALUE for each resource. Without `number`, the values are quantities."""
    pairs = [item.strip().partition("=") for item in text.split(",")]
    values = {name: value for name, _, value in pairs}
    try:
        if len(values) == len(pairs) and all(name in _RESOURCES for name in values):
            return values if number is None else {name: number(value) for name, value in values.items()}
        if number is not None:
            return number(text)
    except ValueError:
        pass  # The error below covers every wrong form.
    raise InputError(f"{flag} {text}: expected a value such as {example}")


def _fraction(text: str) -> float:
    return float(text.removesuffix("%")) / (100 if text.endswith("%") else 1)


def _share(text: str) -> float:
    try:
        share = _fraction(text)
    except ValueError:
        share = -1  # out of range, so the error below is raised
    if not 0 <= share < 1:
        raise InputError(f"--headroom {text}: expected a share below 100%, as in 20% or 0.2")
    return share
