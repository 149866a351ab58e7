"""The part of a run's error that a sweep may store. A message or a source line can hold a credential."""

import re
from functools import cache
from pathlib import Path, PurePath
from typing import Any, Final

lazy import pandas as pd

from k8slab.experiments.released_inputs import release_of
from k8slab.experiments.sweeps.grid import ERROR

_PACKAGE: Final = Path(__file__).parents[2]
_FIRST_CLEAN_RELEASE: Final = (0, 18)
_HEADING: Final = "Traceback (most recent call last):"
_FRAME: Final = re.compile(r'^[ |]*  File "(.*)", line \d+, in [\w<>]+$', re.MULTILINE)
_TYPE: Final = re.compile(r"(\w+)(?:: (.*))?", re.DOTALL)
_WORD: Final = re.compile(r"[\w./-]*\w")
# A longer run of digits can be a key.
_NUMBER: Final = re.compile(r"-?\d{1,6}(\.\d{1,6})?[a-zA-Z]{0,3}")


def stored_error(error: str, traceback: str) -> tuple[str, str]:
    """Return the type of an error, and the file, line and function of each frame.

    The message stays only if k8slab raised the error, and if it has nothing but k8slab's own words and short numbers.

    error     : the type and the message, as in "KeyError: 'a'"
    traceback : as Python prints it, or as this function has returned it
    """
    if (parts := _TYPE.fullmatch(error)) is None:  # The worker died, so there is no exception.
        return error, ""
    kind, message = parts.groups("")
    frames = list(_FRAME.finditer(traceback))
    # An error of k8slab may quote the one that caused it.
    innermost = [files[-1] for part in traceback.split(_HEADING) if (files := _FRAME.findall(part))]
    is_raised_here = bool(innermost) and all(_PACKAGE.name in PurePath(file).parts[:-1] for file in innermost)
    is_own = is_raised_here and all(_NUMBER.fullmatch(word) or word in _own_words() for word in _WORD.findall(message))
    shown = error if is_own else kind
    return shown, "\n".join([_HEADING, *(frame[0] for frame in frames), shown, ""])


def without_old_errors(state: dict[str, Any]) -> dict[str, Any]:
    """Return the attributes of a loaded or unpickled sweep, with `stored_error` applied if its release lacked that."""
    if "failures" not in state or state["failures"].empty or release_of(state) >= _FIRST_CLEAN_RELEASE:
        return state
    # The traceback tells whether k8slab has raised an error.
    tracebacks = dict(zip(state["failures"][ERROR], state["failures"]["traceback"].fillna(""), strict=True))

    def cleaned(name: str, frame: pd.DataFrame) -> pd.DataFrame:
        frame = frame.copy()
        if name == "failures" and "traceback" in frame:
            whole = zip(frame.get(ERROR, ["Error"] * len(frame)), frame["traceback"].fillna(""), strict=True)
            frame["traceback"] = pd.Series([stored_error(*pair)[1] for pair in whole], frame.index, dtype=object)
        if ERROR in frame:
            errors = frame[ERROR].dropna()
            frame.loc[frame[ERROR].notna(), ERROR] = [
                stored_error(text, tracebacks.get(text, ""))[0] for text in errors
            ]
        return frame

    originals = {name: cleaned(name, state[name]) for name in ("frame", "failures")}
    # A pickle also has the user's copies of the frames, which may have added columns. See `k8slab._results`.
    pairs = dict(state.get("_lent") or {})
    for name in originals.keys() & pairs.keys():
        original, users_copy = pairs.pop(name)
        if original is state[name]:
            pairs[name] = originals[name], cleaned(name, users_copy)
    return state | originals | {"_lent": pairs}


@cache
def _own_words() -> frozenset[str]:
    """Return the words in k8slab's source, which is public."""
    return frozenset(word for file in _PACKAGE.rglob("*.py") for word in _WORD.findall(file.read_text("utf-8")))
