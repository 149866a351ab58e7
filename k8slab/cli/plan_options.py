"""The options that ask for a plan, and the check of their combination."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, fields
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from k8slab.errors import InputError
from k8slab.units import joined

if TYPE_CHECKING:
    from k8slab.operations.plans.answers import Plan
    from k8slab.operations.what_if.questions import ClusterWhatIf

# By question: the options that it takes.
_SETTINGS: Final = {
    "consolidate": ("catalogue", "requests", "move_local_data", "effort", "headroom", "survive", "allow"),
    "cheapest_nodes": ("headroom", "survive", "requests", "effort", "allow"),
    "make_room": ("namespace", "move_local_data", "effort", "allow"),
}


def _option(name: str, text: str, metavar: str | None = None) -> Any:
    return typer.Option(name, metavar=metavar, help=text, rich_help_panel="Plans", show_default=False)


ConsolidateOption = Annotated[
    bool, _option("--consolidate", "Find the most nodes that can go together, or with --catalogue the most cost.")
]
CheapestNodesOption = Annotated[
    Path | None, _option("--cheapest-nodes", "Find the cheapest new nodes among these instance types.", "FILE")
]
MakeRoomOption = Annotated[
    str | None,
    _option("--make-room", "Find the fewest moves that let this Pending pod, gang or manifest file fit.", "NAME"),
]
HeadroomOption = Annotated[
    str | None, _option("--headroom", "Keep this share of the nodes' CPU and memory free, as in 20%.", "SHARE")
]
SurviveOption = Annotated[str | None, _option("--survive", "Leave room for the loss of any one of these.", "node|zone")]
RequestsOption = Annotated[
    str | None,
    _option("--requests", "Plan with the VPAs' recommendations, or a table of usage, as the requests.", "vpa|FILE"),
]
MoveLocalDataOption = Annotated[bool, _option("--move-local-data", "Let pods with emptyDir or hostPath volumes move.")]
AllowOption = Annotated[
    list[str] | None,
    _option(
        "--allow",
        "Let a plan use these: other-architecture, other-os, virtual-node, and for new nodes burstable and special.",
        "KINDS",
    ),
]
EffortOption = Annotated[float | None, _option("--effort", "Multiply the length of the search. Default: 1.", "FACTOR")]


@dataclass(frozen=True)
class PlanOptions:
    """The values of the options. `catalogue` and `namespace` also apply to other questions."""

    consolidate: bool
    cheapest_nodes: Path | None
    make_room: str | None
    headroom: str | None
    survive: str | None
    requests: str | None
    move_local_data: bool
    effort: float | None
    catalogue: Path | None
    namespace: str | None
    allow: list[str] | None = None

    @property
    def question(self) -> str | None:
        """The method of `ClusterWhatIf` that is asked for, if any."""
        return next((name for name in _SETTINGS if name in self._given()), None)

    def check(self, others: Collection[str]) -> None:
        """Raise InputError unless the options fit together. `others` are the given options of other questions."""
        given = [name for name in self._given() if name != self.question]
        if self.question is None:
            for name in given:
                if name not in ("catalogue", "namespace"):
                    takers = [_flag(question) for question, settings in _SETTINGS.items() if name in settings]
                    raise InputError(f"{_flag(name)} requires {' or '.join(takers)}")
            return
        if foreign := [name for name in dict.fromkeys([*given, *others]) if name not in _SETTINGS[self.question]]:
            raise InputError(f"{_flag(self.question)} cannot be combined with {joined(map(_flag, foreign))}")
        if self.survive not in (None, "node", "zone"):
            raise InputError(f"--survive {self.survive}: expected node or zone")
        if self.headroom is not None:
            _share(self.headroom)

    def ask(self, cluster: ClusterWhatIf) -> Plan:
        """Return the plan."""
        settings = {name: value for name, value in self._given().items() if name != self.question}
        if self.make_room is not None:
            return cluster.make_room(self.make_room, **settings)
        settings["headroom"] = _share(self.headroom or "0")
        if self.cheapest_nodes is None:
            return cluster.consolidate(**settings)
        return cluster.cheapest_nodes(self.cheapest_nodes, **settings)

    def _given(self) -> dict[str, Any]:
        values = {field.name: getattr(self, field.name) for field in fields(self)}
        return {name: value for name, value in values.items() if value is not None and value is not False}


def _flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def _share(text: str) -> float:
    try:
        share = float(text.removesuffix("%")) / (100 if text.endswith("%") else 1)
    except ValueError:
        share = -1
    if not 0 <= share < 1:
        raise InputError(f"--headroom {text}: expected a share below 100%, as in 20% or 0.2")
    return share
