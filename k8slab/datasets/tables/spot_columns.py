"""The node table of Alibaba's cluster-trace-v2026-spot-gpu, which has no memory column."""

from typing import Final

from k8slab.datasets.tables.headings import squash
from k8slab.datasets.tables.reader import FrameReader
from k8slab.domain.cluster.resources import CPU, MEMORY, column_of
from k8slab.domain.notices import Notice
from k8slab.units import counted

SPOT_NODE_COLUMNS: Final = ("node_name", "gpu_model", "gpu_capacity_num", "cpu_num")
SPOT_SOURCE: Final = "github.com/alibaba/clusterdata, folder cluster-trace-v2026-spot-gpu"
SPOT_CITATION: Final = (
    "Duan et al.: GFS: A Preemptive Scheduling Framework for GPU Clusters with Predictive Spot Management. ASPLOS 2026."
)
_GIB_PER_CORE: Final = 8


def is_spot_table(reader: FrameReader) -> bool:
    """Whether a table of nodes has the published columns."""
    return set(map(squash, SPOT_NODE_COLUMNS)) <= set(map(squash, reader.table.headings.values()))


def complete_spot_table(reader: FrameReader) -> str:
    """Add a memory column if there is none, and return the table's source and citation."""
    table, column = reader.table, column_of(MEMORY)
    if MEMORY not in reader and column not in reader:
        memory = reader.quantities(CPU, None) // 1000 * _GIB_PER_CORE * 2**30
        table.frame = table.frame.assign(**{column: memory})
        table.headings[column] = column
        message = (
            f"{table.origin}: assumed {_GIB_PER_CORE} GiB of memory per core for {counted(len(memory), 'node')}. "
            "To change that, add a memory column."
        )
        table.notices.append(Notice("imputed-rows", message, len(memory)))
    return f"{table.source}, Alibaba spot GPU 2026\nSource: {SPOT_SOURCE}\nPlease cite: {SPOT_CITATION}"
