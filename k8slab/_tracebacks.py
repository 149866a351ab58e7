"""Short tracebacks for notebooks: the caller's own lines and the message, without the frames inside k8slab."""

import sysconfig
import traceback
from pathlib import Path
from typing import Final

_LIBRARY_FOLDERS: Final = (
    str(Path(__file__).parent),
    str(Path(traceback.__file__).parent),  # the standard library
    *(sysconfig.get_path(name) for name in ("purelib", "platlib")),
)


def short_traceback(error: BaseException) -> list[str]:
    """Return the lines for an error, with the frames of the errors that caused it, such as one in a plugin."""
    frames: list[traceback.FrameSummary] = []
    cause: BaseException | None = error
    while cause is not None:
        frames += [frame for frame in traceback.extract_tb(cause.__traceback__) if not _is_library(frame.filename)]
        cause = cause.__cause__
    lines = ["Traceback (most recent call last, without libraries; `%debug` has all frames):"]
    lines += [entry.rstrip() for entry in traceback.format_list(frames)]
    return [*lines, f"{type(error).__name__}: {error}", *getattr(error, "__notes__", ())]


def _is_library(file_name: str) -> bool:
    return any(Path(file_name).is_relative_to(folder) for folder in _LIBRARY_FOLDERS)
