"""The labels and arrays that describe the job of a pod. Every one of them is optional."""

from collections.abc import Mapping
from typing import Final

from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.domain.notices import Notice
from k8slab.units import counted

# Label: the job's identifier in its trace. It does not make the job a gang.
JOB: Final = "job"
# Label: the pods of a namespace that have the same value form a gang.
GANG: Final = "k8slab.io/gang"
# Label: the key of a node label. All pods of the gang run on nodes that have the same value of it.
TOPOLOGY_KEY: Final = "k8slab.io/gang-topology-key"
# Label: such a key, for a level of a topology in which the gang should be, but need not.
PREFERRED_TOPOLOGY: Final = "preferred_topology"
# A label and an array of float64: each so many pods of the gang must be in one domain of that level.
SLICE_TOPOLOGY: Final = "slice_topology"
SLICE_SIZE: Final = "slice_size"
# Label: the owner of the job for fair sharing. Without it, the namespace is the tenant.
TENANT: Final = "k8slab.io/tenant"
# Label: the jobs, separated by semicolons, that must complete before the pod arrives.
DEPENDS_ON: Final = "k8slab.io/depends-on"
# Label: the name by which `DEPENDS_ON` refers to the pod's job, if that differs from the job's own name.
STAGE: Final = "k8slab.io/stage"
# Label: the jobs of one table that have the same value form a workflow, which ends with the last of them.
WORKFLOW: Final = "k8slab.io/workflow"
# Labels: the files, separated by semicolons, that the pod reads and writes. An entry is NAME or NAME=SIZE.
INPUTS: Final = "inputs"
OUTPUTS: Final = "outputs"
# Label: a trace has filled the two labels above. They then matter only to `FileTransfers`, and are hashed apart.
TRACED_FILES: Final = "k8slab.io/traced-files"
# The key of a reader's `columns` that names the column of that label. As a heading, it means nothing.
WORKFLOW_FIELD: Final = "workflow"
# Array of float64: the number of pods that the gang needs to start. NaN means all of them.
MIN_COUNT: Final = "min_count"
# Label: the same as a decimal number, for pods of manifests and workload templates.
MIN_COUNT_LABEL: Final = "k8slab.io/gang-min-count"
# Array of float64: the run time in seconds that the scheduler expects. NaN means unknown.
ESTIMATE_S: Final = "estimate_s"
# Array of float64: the seconds from the job's submission to its deadline. NaN means none.
DUE_IN_S: Final = "due_in_s"
# Arrays of float64: the smallest and largest size of an elastic job, in one of these units. NaN means the job's size.
SIZE_UNITS: Final = ("pods", "gpus", "cores")
SIZE_RANGES: Final = tuple(f"{side}_{unit}" for unit in SIZE_UNITS for side in ("min", "max"))
# Array of float64, set by the simulation: the pods with which an elastic job runs at speed 1; 0 for any other job.
NOMINAL_PODS: Final = "nominal_pods_"
_TOPOLOGY_KEYS: Final = {"zone": ZONE, "hostname": HOSTNAME, "node": HOSTNAME}


def topology_key(text: str) -> str:
    """Expand "zone", "hostname" and "node" to the standard node labels."""
    return _TOPOLOGY_KEYS.get(text.lower(), text)


def forms_jobs(kind: str, labels: Mapping[str, str]) -> bool:
    """Return whether a queue treats the pods of a workload with this kind and these pod labels as jobs."""
    return kind == "Job" or (GANG in labels and kind != "DaemonSet")


def ignored_job_columns(labels: Mapping[str, Codes[str]]) -> list[Notice]:
    """Return notices if pods of a static placement depend on other jobs."""
    notices = []
    if DEPENDS_ON in labels and (count := int((labels[DEPENDS_ON].codes >= 0).sum())):
        message = f"Placing {counted(count, 'pod')} regardless of dependencies. Only a simulation or a replay has them."
        notices.append(Notice("ignored-dependencies", message, count))
    return notices
