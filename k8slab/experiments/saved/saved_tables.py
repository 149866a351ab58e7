"""The result of a folder that has only tables."""

import copy
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pandas as pd

from k8slab._results import FrameResult, WritesHtml
from k8slab.analysis.runtime.frame_mapping import FrameCopies, RunFrames
from k8slab.errors import InputError
from k8slab.experiments.saved.folder import ResultReader
from k8slab.units import counted
lazy from k8slab.experiments.saved.upgrades import upgraded_state


class SavedTables(FrameResult, WritesHtml):
    """The tables of a result folder that release 0.1.0, `reproduce` or an interrupted command wrote.

    Each table is also an attribute, such as `saved.curves`. `to_html` copies the folder's report, and raises
    InputError if there is none.

    Parameters
    ----------
    folder : Path
        The folder.
    kind : {"comparison", "run", "reproduction", "replay", "tables"}
        The kind of result.
    frames : dict of str to pandas.DataFrame
        The tables, by file name without the suffix.
    manifest : dict
        The content of manifest.json.

    Attributes
    ----------
    kind : str
        The kind of result.
    frames : mapping of str to pandas.DataFrame
        The tables, accessible by key or as attributes.
    """

    def __init__(self, folder: Path, kind: str, frames: dict[str, pd.DataFrame], manifest: dict[str, Any]) -> None:
        self.kind = kind
        self.built_frames = RunFrames(frames)
        self.frames: Mapping[str, pd.DataFrame] = FrameCopies(self.built_frames)
        self._folder = folder
        self._manifest = manifest

    @classmethod
    def _upgraded(cls, state: dict[str, Any]) -> dict[str, Any]:
        return upgraded_state(cls, state)

    @property
    def built_frame(self) -> pd.DataFrame:
        """`frame` without the user's edits. It is internal."""
        if "frame" in vars(self):
            return vars(self)["frame"]
        return self.built_frames.runs

    def __getattr__(self, name: str) -> pd.DataFrame:
        # Reading `self.frames` before it is set would call this method again.
        frames: Mapping[str, pd.DataFrame] = vars(self).get("frames", {})
        name = name.removeprefix("built_")  # `built_frame` fails if there is no table "runs".
        table = "runs" if name == "frame" else name
        if table not in list(frames):
            raise AttributeError(
                f"{name!r} is not available: this folder opens with only its tables "
                f"({', '.join(frames)}). For statistics and plots, run the experiment again and save it"
            )
        return frames[table]

    def manifest(self) -> dict[str, Any]:
        """Return the content of manifest.json."""
        return copy.deepcopy(self._manifest)

    def _report_html(self) -> str:
        report = self._folder / "report.html"
        if not report.is_file():
            raise InputError(f"{str(self._folder)!r} has no report.html, and its tables are not enough to make one")
        return report.read_text(encoding="utf-8")

    @property
    def text(self) -> str:
        """The kind of result, and the size of each table, in words."""
        tables = ", ".join(f"{name} ({counted(len(frame), 'row')})" for name, frame in self.built_frames.items())
        return f"The saved tables of a {self.kind}: {tables}."

    def __repr__(self) -> str:
        return f"<Saved tables of a {self.kind}: {', '.join(self.frames)}>"


def read_tables(reader: ResultReader) -> SavedTables:
    """Open all tables of a folder."""
    frames = {name: reader.frame(name) for name in reader.frame_names}
    return SavedTables(reader.folder, reader.kind, frames, reader.manifest)
