"""The warnings that decide how to read a table, and that therefore go below it in LaTeX."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from k8slab.datasets.kubernetes.report import CODES as DUMP_CODES
from k8slab.datasets.traces.card import CHANGE_CODES

if TYPE_CHECKING:
    from k8slab.domain.notices import Notice

# Every notice that is not listed here is a caution, so that a new kind of notice is not lost. The listed ones are
# left out because `methods` states the changes to a trace, the note of a resampled table explains its unreliable
# intervals, and no result depends on the skipped parts of a file.
_NOT_CAUTIONS: Final = (*CHANGE_CODES, "unreliable-interval", "skipped-columns", "skipped-sheets", "skipped-text")
_MAX_CAUTIONS: Final = 5


def cautions_in(notices: Iterable[Notice]) -> list[str]:
    """Return the messages of the notices that bear on the numbers. The many details of a dump come last."""
    kept = [notice for notice in notices if notice.code not in _NOT_CAUTIONS]
    kept.sort(key=lambda notice: notice.code in DUMP_CODES and notice.code != "gpu-name")
    return list(dict.fromkeys(notice.message for notice in kept))


def _as_sentence(text: str) -> str:
    return text if text.endswith((".", "?")) else f"{text}."


def with_cautions(note: str, cautions: Iterable[str]) -> str:
    """Return the note of a table, followed by the cautions that it does not give yet."""
    new = [_as_sentence(text) for text in dict.fromkeys(cautions) if text and text not in note]
    if len(new) > _MAX_CAUTIONS:
        new[_MAX_CAUTIONS:] = ["Further warnings are omitted."]
    if not new:
        return note
    return " ".join(filter(None, [note, "Warnings:" if len(new) > 1 else "Warning:", *new]))
