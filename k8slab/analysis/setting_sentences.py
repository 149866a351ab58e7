"""The sentences of methods that list the settings of one input, as in "For Health, we set heartbeat = 5s"."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from k8slab.simulation.health.faults import DEFAULT_EFFECT, ListedFailures
from k8slab.simulation.runtime.setting_text import ALL_DEFAULTS, MAX_ITEMS, complete_text
from k8slab.units import counted

if TYPE_CHECKING:
    from k8slab.analysis.runtime.input_summary import InputRow

SET: Final = "we set"
USED: Final = "we used"
KEPT: Final = "we kept the defaults"
_SENTENCE: Final = re.compile(rf"For (.+?), ({SET}|{USED}|{KEPT}) ?(.*)\.", re.DOTALL)
_ENTRY: Final = re.compile(r"[\w ./-]+ = ")
# A count of nested objects, whose own rows follow.
_NESTED: Final = re.compile(r"[\w ]+ = ([\d,]+), listed below")
_DATA_HASH: Final = re.compile(r", sha256 \w+")
# Other sentences state these settings in full.
_STATED_ELSEWHERE: Final = (
    "start_ready",
    "cluster",
    "faults",
    "policy",
    "queue",
    "seed",
    "load_factor",
    "gpu_model",
    "actions",
)
# The times of failures mean little without these, so they are stated even if they have their defaults.
_ALWAYS_STATED: Final = ("detector", "heartbeat")
# A dump has hundreds of workloads with long settings.
_MAX_ROWS: Final = 12
_MAX_ROW_LENGTH: Final = 600
_SETTING_NAME: Final = re.compile(r"[,;] [\w ]+ = ")


def setting_sentence(subject: str, settings: Sequence[str], verb: str = SET) -> str:
    """List some settings of one input. Without any, say that it had its defaults."""
    return f"For {subject}, {verb} {'; '.join(settings)}." if settings else f"For {subject}, {KEPT}."


def split_sentence(sentence: str) -> tuple[str, str, list[str]]:
    """Return the subject, the verb and the settings. Any other sentence counts as one setting without a subject."""
    match = _SENTENCE.fullmatch(sentence)
    if match is None:
        return "", "", [sentence.removesuffix(".")]
    return match[1], match[2], match[3].split("; ") if match[3] else []


def setting_name(setting: str) -> str:
    """Return the words before the value of a setting."""
    return setting.partition(" = ")[0]


def without_hashes(text: str) -> str:
    """Remove the hashes of data, which only serve to tell runs apart. The checksum of the paragraph covers them."""
    return _DATA_HASH.sub("", text)


def fault_sentence(fault: object) -> str:
    """List all settings of a fault, with those left at their defaults."""
    shown = {"events": _grouped_events(fault.events)} if isinstance(fault, ListedFailures) else {}
    settings = [text for text in _entries(complete_text(fault, **shown)) if setting_name(text) != "name"]
    return setting_sentence(type(fault).__name__, [text for text in settings if text != "enabled = yes"])


def _grouped_events(events: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Give each listed failure its effect. Those that differ only in their node become one, which counts the nodes."""
    groups: dict[str, list[dict[str, Any]]] = {}
    for event in events:
        complete = {**event, "effect": event.get("effect", DEFAULT_EFFECT)}
        groups.setdefault(repr(complete | {"node": None} if "node" in event else complete), []).append(complete)
    grouped = []
    for first, *others in groups.values():
        if others and "node" in first:
            del first["node"]
            first["nodes"] = len(others) + 1
        grouped.append(first)
    return grouped


def setting_sentences(rows: Iterable[InputRow]) -> list[str]:
    """Give the values of the rows of a table of inputs, apart from the defaults."""
    described = _described(rows)
    sentences = []
    for subject, chosen, _ in described[:_MAX_ROWS]:
        text = _whole_settings("; ".join(chosen))
        # The text of a user's object or of data is not a list of settings.
        sentences.append(setting_sentence(subject, [text] if text else [], SET if _ENTRY.match(text) else USED))
    if len(described) > _MAX_ROWS:
        sentences.append(f"The manifest has the settings of {counted(len(described) - _MAX_ROWS, 'further input')}.")
    return sentences


def default_sentences(rows: Iterable[InputRow]) -> list[str]:
    """Give the values that `setting_sentences` omits, so that a study can state those that another variant changes."""
    described = _described(rows)[:_MAX_ROWS]
    return [setting_sentence(subject, defaults, KEPT) for subject, _, defaults in described if defaults]


def _described(rows: Iterable[InputRow]) -> list[tuple[str, list[str], list[str]]]:
    """Return the subject, the stated settings and the other defaults of each row that needs a sentence."""
    shown = [row for row in rows if row["setting"] not in _STATED_ELSEWHERE and row["kind"] != "Workload"]
    shown.sort(key=lambda row: row["setting"] == "parts")  # the many workloads of a dump must not hide the rest
    described = []
    # The subject to which each of the next rows belongs, with the very next one last.
    owners: list[str] = []
    for row in shown:
        chosen = [] if row["text"] == ALL_DEFAULTS else _entries(row["text"])
        defaults = _entries(row.get("defaults", ""))
        always = [text for text in defaults if row["setting"] == "health" and setting_name(text) in _ALWAYS_STATED]
        names = [text for text in chosen if setting_name(text) == "name"]
        subject = " ".join([row["kind"], *(text.partition(" = ")[2] for text in names)])
        if names or owners or subject.islower():
            subject = f"the {subject}"
        if owners:
            subject += f" of {owners.pop()}"
        nested = [match for match in map(_NESTED.fullmatch, chosen) if match]
        owners += [subject] * sum(min(int(match[1].replace(",", "")), MAX_ITEMS) for match in nested)
        stated = [text for text in chosen if text not in names and not _NESTED.fullmatch(text)]
        described.append((subject, [*always, *stated], [text for text in defaults if text not in always]))
    return described


def _entries(text: str) -> list[str]:
    return text.replace(": ", " = ").split("; ") if text else []


def _whole_settings(text: str) -> str:
    """Shorten a list of settings by leaving out whole settings at the end, so that no value is cut off."""
    if len(text) <= _MAX_ROW_LENGTH:
        return text.rstrip(".")
    last_name = None
    for name in _SETTING_NAME.finditer(text, 0, _MAX_ROW_LENGTH):
        before = text[: name.start()]
        # A name inside brackets is part of a value.
        if sum(map(before.count, "([{")) == sum(map(before.count, ")]}")):
            last_name = name
    if last_name is None:
        return "the values in the manifest"
    return f"{text[: last_name.start()]}, and more in the manifest"
