"""The cluster file of the Tiresias, Chronus and ElasticFlow simulators: one row that counts switches and nodes."""

from typing import Final

lazy import pandas as pd

from k8slab import limits
from k8slab.datasets.tables.cells import cell_text
from k8slab.datasets.tables.headings import squash
from k8slab.domain.notices import Notice
from k8slab.errors import InputError

_COUNTS: Final = ("num_switch", "num_node_p_switch")
_SIZES: Final = {"num_gpu_p_node": "gpu", "num_cpu_p_node": "cpu (cores)", "mem_p_node": "memory (GB)"}
_HEADINGS: Final = {squash(heading): heading for heading in (*_COUNTS, *_SIZES)}
_SIMULATOR_DEFAULTS: Final = {"num_cpu_p_node": 64, "mem_p_node": 256}


def is_cluster_spec(frame: pd.DataFrame) -> bool:
    """Whether a table has the headings of such a file."""
    return {*_COUNTS, "num_gpu_p_node"} <= set(map(_standard_heading, frame.columns))


def _standard_heading(heading: object) -> object:
    return _HEADINGS.get(squash(str(heading)), heading)


def expand_cluster_spec(frame: pd.DataFrame, origin: str) -> tuple[pd.DataFrame, list[Notice]]:
    """Return a table of nodes with one row for each switch, which becomes a rack, and what was assumed."""
    if len(frame) != 1:
        raise InputError(f"{origin}: it has {len(frame):,} rows; expected one row below {','.join(_COUNTS)}")
    frame = frame.rename(columns=_standard_heading)
    switches = (cell_text(frame["num_switch"].iloc[0]) or "").strip().removesuffix(".0")
    if not switches.isdecimal() or not int(switches):
        raise InputError(f"{origin}: num_switch is {switches!r}; expected a whole number, 1 or more")
    limits.NODES.check(int(switches), f"{origin}, column num_switch")
    absent = {heading: value for heading, value in _SIMULATOR_DEFAULTS.items() if heading not in frame}
    notices = [
        Notice("imputed-rows", f"{origin}: assumed {heading}={value}, the default of the Tiresias simulator")
        for heading, value in absent.items()
    ]
    racks = [f"rack-{number}" for number in range(int(switches))]
    nodes = frame.assign(**absent).take([0] * len(racks)).drop(columns="num_switch")
    nodes = nodes.rename(columns={"num_node_p_switch": "count", **_SIZES})
    return nodes.assign(node=[f"{rack}-node" for rack in racks], **{"label:rack": racks}), notices
