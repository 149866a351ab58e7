"""Animation of a `LabRun` for notebooks: members in a ring, and messages that move between them.

The output is one SVG image with SMIL animations. It needs no script and takes a few hundred bytes per message.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from math import cos, pi, sin
from pathlib import Path
from typing import Final

from k8slab.domain.instants import MILLISECOND_NS
from k8slab.errors import InputError
from k8slab.files.output import write_text
from k8slab.simulation.raft.durations import accepts_durations
lazy from k8slab.simulation.raft.run import LabRun

Point = tuple[float, float]
# Lengths in pixels.
_SIZE = 460
_RING_RADIUS = 165
_MEMBER_RADIUS = 34
_MAX_MESSAGES: Final = 5000
# Roles differ in lightness, and in plots also in hatching, so that they are distinguishable in grayscale.
ROLE_COLORS: Final = {
    "follower": "#cfe3f2",
    "pre_candidate": "#f7d9a8",
    "candidate": "#E69F00",
    "leader": "#0072B2",
    "down": "#ffffff",
}
_MESSAGE_COLORS: Final = {"vote": "#D55E00", "pre_vote": "#E69F00", "append": "#009E73", "heartbeat": "#9a9a9a"}


@dataclass(frozen=True)
class Animation:
    """An animated SVG image that displays in a notebook. Use `save` to view it elsewhere.

    Parameters
    ----------
    svg : str
        The SVG source.
    """

    svg: str

    def _repr_html_(self) -> str:
        return self.svg

    def save(self, path: str | Path) -> Path:
        """Write the animation as a standalone HTML page.

        Parameters
        ----------
        path : str or Path
            The output file.

        Returns
        -------
        Path
            The path of the written file.
        """
        return write_text(path, f"<!doctype html><meta charset='utf-8'><title>Raft</title>{self.svg}\n")

    def __repr__(self) -> str:
        return f"<Animation of {len(self.svg):,} bytes; display it in a notebook, or call .save('run.html')>"


@accepts_durations("from_ms", "until_ms", "seconds")
def animate(run: LabRun, from_ms: float = 0.0, until_ms: float | None = None, *, seconds: float = 20.0) -> Animation:
    """Create a looping animation of part of a run.

    Each disk is a member, colored by role and labeled with its term. Each dot is a message. A lost message stops
    halfway.

    Parameters
    ----------
    run : LabRun
        The run to animate.
    from_ms : str or float, default 0.0
        Start of the interval, such as ``start="900ms"``, or in ms.
    until_ms : str or float, optional
        End of the interval, such as ``until="2s"``, or in ms. Defaults to the end of the run.
    seconds : str or float, default 20.0
        Playback time of one loop, in seconds.

    Returns
    -------
    Animation
        An animated SVG image.

    Raises
    ------
    InputError
        If the interval is empty or has more than 5,000 messages, or `seconds` is not positive.
    """
    until_ns = run.ended_ns if until_ms is None else round(until_ms * MILLISECOND_NS)
    from_ns = round(from_ms * MILLISECOND_NS)
    if not 0 <= from_ns < until_ns or seconds <= 0.0:
        raise InputError(
            f"from_ms={from_ms:g}, until_ms={until_ns / MILLISECOND_NS:g}, seconds={seconds:g}: "
            "expected 0 <= from_ms < until_ms and seconds > 0"
        )
    playback = _Playback(from_ns, until_ns, seconds)
    names = [name for name in run.members if any(change.member == name for change in run.record.roles)]
    # The first member is at the top of the ring.
    angles = [2 * pi * index / len(names) - pi / 2 for index in range(len(names))]
    center = _SIZE / 2
    positions = {
        name: (center + _RING_RADIUS * cos(angle), center + _RING_RADIUS * sin(angle))
        for name, angle in zip(names, angles, strict=True)
    }
    sent = [
        message
        for message in run.record.messages
        if from_ns <= message.sent_ns < until_ns
        and message.source in positions
        and message.target in positions
        and message.source != message.target
    ]
    if len(sent) > _MAX_MESSAGES:
        raise InputError(f"{len(sent):,} messages exceed the limit of {_MAX_MESSAGES:,}: select a shorter interval")
    parts = [_member_svg(playback, run, name, *positions[name]) for name in names]
    delays_ns = sorted(message.arrived_ns - message.sent_ns for message in sent if message.arrived_ns >= 0)
    median_delay_ns = delays_ns[len(delays_ns) // 2] if delays_ns else round(MILLISECOND_NS)
    for message in sent:
        # A lost message has a negative arrival time. It travels half of the way, in half of the median delay.
        arrival_ns = message.arrived_ns if message.arrived_ns >= 0 else message.sent_ns + median_delay_ns // 2
        reach = 1.0 if message.arrived_ns >= 0 else 0.5
        parts.append(
            _message_svg(
                playback,
                message.kind,
                positions[message.source],
                positions[message.target],
                message.sent_ns,
                arrival_ns,
                reach,
            )
        )
    parts.append(_progress_svg(playback))
    title = f"{from_ns / MILLISECOND_NS:,.0f} to {until_ns / MILLISECOND_NS:,.0f} ms of simulated time in {seconds:g} s"
    return Animation(
        f"<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {_SIZE} {_SIZE + 40}' width='{_SIZE}' role='img' "
        f"font-family='sans-serif'><title>{escape(title)}</title>"
        # The texts are dark, and the page may be dark too.
        f"<rect width='100%' height='100%' fill='white'/>{''.join(parts)}{_legend_svg()}</svg>"
    )


@dataclass(frozen=True)
class _Playback:
    """Maps simulated time to a fraction of the playback time."""

    from_ns: int
    until_ns: int
    seconds: float

    def key_time(self, at_ns: int) -> str:
        share = (at_ns - self.from_ns) / (self.until_ns - self.from_ns)
        return f"{min(max(share, 0.0), 1.0):.5f}"

    def animate_tag(self, attribute: str, values: Sequence[str], times: Sequence[str], mode: str = "linear") -> str:
        return (
            f"<animate attributeName='{attribute}' dur='{self.seconds:g}s' repeatCount='indefinite' calcMode='{mode}' "
            f"values='{';'.join(values)}' keyTimes='{';'.join(times)}'/>"
        )


def _member_svg(playback: _Playback, run: LabRun, name: str, x: float, y: float) -> str:
    changes = [change for change in run.record.roles if change.member == name and change.at_ns < playback.until_ns]
    before = [change for change in changes if change.at_ns <= playback.from_ns]
    # The role at the start of the interval, followed by the changes within it.
    shown = [*before[-1:], *(change for change in changes if change.at_ns > playback.from_ns)]
    times = ["0", *(playback.key_time(change.at_ns) for change in shown[1:])]
    fills = [ROLE_COLORS[change.role] for change in shown]
    parts = [
        f"<circle cx='{x:.0f}' cy='{y:.0f}' r='{_MEMBER_RADIUS}' fill='{fills[0]}' stroke='#777'>"
        f"{playback.animate_tag('fill', fills, times, 'discrete')}</circle>",
        f"<text x='{x:.0f}' y='{y - 4:.0f}' text-anchor='middle' font-size='14'>{escape(name)}</text>",
    ]
    ends = [*times[1:], "1"]
    for change, start, end in zip(shown, times, ends, strict=True):
        visibility = playback.animate_tag("visibility", ["hidden", "visible", "hidden"], ["0", start, end], "discrete")
        text = "down" if change.role == "down" else f"term {change.term}"
        parts.append(
            f"<text x='{x:.0f}' y='{y + 13:.0f}' text-anchor='middle' font-size='11' visibility='hidden'>"
            f"{text}{visibility}</text>"
        )
    return "".join(parts)


def _message_svg(
    playback: _Playback, kind: str, source: Point, target: Point, sent: int, arrival_ns: int, reach: float
) -> str:
    """Return the SVG of a moving message. `reach` is the fraction of the path that it travels."""
    category = next((name for name in ("pre_vote", "vote", "append", "heartbeat") if kind.startswith(name)), "")
    start = playback.key_time(sent)
    end = playback.key_time(arrival_ns)
    if float(end) <= float(start):
        # A delay that rounds to no playback time gets a short duration, so that the message is shown.
        end = f"{min(1.0, float(start) + 0.0005):.5f}"
    moves = []
    for axis, attribute in ((0, "cx"), (1, "cy")):
        begin = source[axis]
        stop = begin + reach * (target[axis] - begin)
        values = [f"{begin:.0f}", f"{begin:.0f}", f"{stop:.0f}", f"{stop:.0f}"]
        moves.append(playback.animate_tag(attribute, values, ["0", start, end, "1"]))
    visibility = playback.animate_tag("visibility", ["hidden", "visible", "hidden"], ["0", start, end], "discrete")
    # Responses are drawn smaller than requests.
    radius = 4 if kind.endswith("resp") else 6
    fill = _MESSAGE_COLORS.get(category, "#CC79A7")
    return f"<circle r='{radius}' fill='{fill}' visibility='hidden'>{''.join(moves)}{visibility}</circle>"


def _progress_svg(playback: _Playback) -> str:
    low = f"{playback.from_ns / MILLISECOND_NS:,.0f} ms"
    high = f"{playback.until_ns / MILLISECOND_NS:,.0f} ms"
    width = _SIZE - 40
    y = _SIZE - 14
    move = playback.animate_tag("width", ["0", str(width)], ["0", "1"])
    return (
        f"<rect x='20' y='{y}' width='{width}' height='5' fill='#e3e3e3'/>"
        f"<rect x='20' y='{y}' width='0' height='5' fill='#0072B2'>{move}</rect>"
        f"<text x='20' y='{y - 5}' font-size='11'>{low}</text>"
        f"<text x='{20 + width}' y='{y - 5}' font-size='11' text-anchor='end'>{high}</text>"
    )


def _legend_svg() -> str:
    parts = []
    x = 20
    names = {"leader": "leader", "candidate": "candidate", "pre_candidate": "pre-candidate", "follower": "follower"}
    for role, text in names.items():
        parts.append(f"<circle cx='{x + 6}' cy='{_SIZE + 8}' r='6' fill='{ROLE_COLORS[role]}' stroke='#777'/>")
        parts.append(f"<text x='{x + 16}' y='{_SIZE + 12}' font-size='11'>{text}</text>")
        x += 34 + 6 * len(text)
    x = 20
    kinds = {"vote": "votes", "pre_vote": "pre-votes", "append": "appends", "heartbeat": "heartbeats"}
    for kind, text in kinds.items():
        parts.append(f"<circle cx='{x + 6}' cy='{_SIZE + 28}' r='4' fill='{_MESSAGE_COLORS[kind]}'/>")
        parts.append(f"<text x='{x + 16}' y='{_SIZE + 32}' font-size='11'>{text}</text>")
        x += 34 + 6 * len(text)
    return "".join(parts)
